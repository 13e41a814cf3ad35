"""Build the manual as a site: python -m scripts.manual --help"""

from __future__ import annotations

import json
import shutil
import subprocess
import sys
from pathlib import Path
from string import Template

import click

from scripts.manual import pages, reference

HERE = Path(__file__).parent


def build(root: Path, project: Path) -> Path:
    """Build the site of the repository at `root` in the empty folder `project`. Return the folder of the site."""
    source = project / "source"
    pages.copy(root, source)
    shutil.copy(HERE / "site.css", source)
    first = [{"Overview": "README.md"}, {"All pages": "docs/index.md"}]
    navigation = [*first, *pages.navigation(root), {"Python reference": reference.write(source)}]
    settings = Template((HERE / "site.yml").read_text("utf-8")).substitute(
        navigation=json.dumps(navigation), top=json.dumps(str(root)), extension=json.dumps(str(HERE / "docstrings.py"))
    )
    (project / "mkdocs.yml").write_text(settings, "utf-8")
    if subprocess.run([sys.executable, "-m", "zensical", "build", "--strict"], cwd=project, check=False).returncode:
        raise click.ClickException("the site was not built; the reason is above")
    return project / "site"


@click.command()
def main() -> None:
    """Build the site in build/manual/site. A warning, such as a dead link, is an error."""
    project = pages.ROOT / "build" / "manual"
    if project.exists():
        shutil.rmtree(project)
    site = build(pages.ROOT, project).relative_to(pages.ROOT)
    click.echo(
        f"The site is in {site}. Its search needs a web server:\n  python3 -m http.server -b 127.0.0.1 -d {site}"
    )


if __name__ == "__main__":
    main()
