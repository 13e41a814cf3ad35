"""Builds the manual as a site with navigation and search: `make docs`.

`pages` copies the Markdown of the repository, and `reference` adds the pages of the Python API, whose text comes from
the docstrings through `docstrings`. Zensical renders them with the settings in site.yml.
"""
