# The settings of the site. `python -m scripts.manual` fills in the names after a dollar sign.
site_name: paxoskv
docs_dir: source
site_dir: site
nav: $navigation
extra_css: [site.css]
theme:
  font: false  # the site loads nothing from other hosts
  icon: {logo: lucide/database}
  features: [content.code.copy, navigation.footer, navigation.sections, navigation.top, search.highlight, toc.follow]
  palette:
    - {media: "(prefers-color-scheme: light)", scheme: default}
    - {media: "(prefers-color-scheme: dark)", scheme: slate}
markdown_extensions:
  - pymdownx.highlight
  - pymdownx.superfences
  - sane_lists
  - tables
  - toc: {permalink: true}
use_directory_urls: false  # links work without a web server
plugins:
  - search
  - mkdocstrings:
      handlers:
        python:
          paths: [$top]
          options:
            extensions: [$extension]
            docstring_style: null
            filters: ["!^_"]
            members_order: source
            merge_init_into_class: true
            separate_signature: true
            line_length: 60
            show_if_no_docstring: true
            show_root_heading: true
            show_root_full_path: false
            show_signature_annotations: true
            signature_crossrefs: true
            show_source: false
