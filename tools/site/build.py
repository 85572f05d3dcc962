#!/usr/bin/env python3
"""Builds all Markdown documents of the repository into a site with search, in `target/site`.

The lists in docs/README.md are the table of contents. A link to a source file or a directory leads
to a copy of it in the site. The build fails if a document is not in the table of contents, or if a
link or its anchor has no target.

Needs mdBook 0.5 on the PATH.
"""

import functools
import html
import os
import re
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path
from urllib.parse import unquote, urlsplit

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[1]
SITE = ROOT / (os.environ.get("CARGO_TARGET_DIR") or "target") / "site"
INDEX = Path("docs/README.md")
IMAGES = {".png", ".svg"}
SOURCE_PAGE = """\
<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<meta name="color-scheme" content="light dark">
<title>{name}</title>
<body style="margin: 1rem 2rem; font: 15px/1.5 system-ui, sans-serif">
<p><a href="{home}">Tenure</a> · <b>{name}</b></p>
<pre>{content}</pre>
"""


class DeadLink(Exception):
    """A link without a target. The message says what is missing."""


def normalized(path):
    return Path(os.path.normpath(path))


def relative(target, page):
    """Returns the URL of `target` as seen from `page`. Both are relative to the site's root."""
    return os.path.relpath(target, page.parent)


@functools.cache
def files():
    """Returns the files of the repository, including new ones that Git does not ignore."""
    command = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"]
    names = subprocess.check_output(command, cwd=ROOT, text=True).split("\0")
    return {Path(name) for name in names if (ROOT / name).is_file()}


@functools.cache
def directories():
    return {parent for file in files() for parent in file.parents}


@functools.cache
def documents():
    return {file for file in files() if file.suffix == ".md" and file.parts[0] != ".github"}


def table_of_contents():
    """Returns the text of mdBook's SUMMARY.md, and the documents that it lists."""
    listed = [Path("README.md"), INDEX]
    lines = ["[Tenure](README.md)", "", f"[All documentation]({INDEX})", ""]
    for line in (ROOT / INDEX).read_text().splitlines():
        if line.startswith("## "):
            lines += ["", line[1:], ""]
        elif entry := re.match(r"( *)- \[(.+?)\]\((.+?)\)", line):
            indent, title, link = entry.groups()
            document = normalized(INDEX.parent / link)
            listed.append(document)
            lines.append(f"{indent}- [{title}]({document})")
    return "\n".join(lines) + "\n", set(listed)


def run_mdbook(summary):
    """Renders the documents. Each page has the same path in the site as in the repository."""
    with tempfile.TemporaryDirectory() as book:
        for name in ("book.toml", "site.css", "site.js"):
            shutil.copy(HERE / name, book)
        for file in documents() | {file for file in files() if file.suffix in IMAGES}:
            copy = Path(book, "src", file)
            copy.parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(ROOT / file, copy)
        Path(book, "src/SUMMARY.md").write_text(summary)
        command = ["mdbook", "build", book, "--dest-dir", SITE]
        environment = os.environ | {"MDBOOK_LOG": "warn"}
        result = subprocess.run(command, env=environment, capture_output=True, check=False)
    # A warning usually means that text such as `<name>` was taken for HTML, and is not displayed.
    if result.returncode or result.stderr:
        sys.exit(result.stderr.decode())


@functools.cache
def source_page(path):
    """Writes a page that shows a source file or lists a directory, and returns the page's path."""
    page = Path("source", f"{path}.html")
    if path in files():
        data = (ROOT / path).read_bytes()
        content = "a binary file" if b"\0" in data else html.escape(data.decode(errors="replace"))
    else:
        children = sorted(it for it in files() | directories() if it.parent == path != it)
        content = "\n".join(
            f'<a href="{relative(source_page(child), page)}">{child.name}</a>' for child in children
        )
    home = relative("index.html", page)
    (SITE / page).parent.mkdir(parents=True, exist_ok=True)
    (SITE / page).write_text(SOURCE_PAGE.format(name=path, home=home, content=content))
    return page


@functools.cache
def anchors(page):
    return set(re.findall(r'\bid="([^"]*)"', (SITE / page).read_text()))


def resolve(link, page):
    """Returns the URL in the site for a link on `page`, which was written for the repository."""
    url = urlsplit(link)
    if url.scheme:
        return link
    path = normalized(page.parent / unquote(url.path)) if url.path else page
    # mdBook has already replaced the suffix in the links to documents.
    if path.suffix == ".html" and path.with_suffix(".md") in documents():
        target = path
    elif path / "README.md" in documents():
        target = path / "README.html"
    elif path in files() or path in directories():
        target = path if path.suffix in IMAGES else source_page(path)
    else:
        raise DeadLink("no such file")
    if not url.fragment:
        return relative(target, page)
    if unquote(url.fragment) not in anchors(target):
        raise DeadLink("no such anchor")
    return f"{relative(target, page)}#{url.fragment}"


def resolve_links(document):
    """Rewrites the links in the page of `document`, and returns a message for each dead one."""
    page = document.with_suffix(".html")
    problems = []

    def replace(attribute):
        start, link = attribute.groups()
        try:
            return f'{start}"{resolve(link, page)}"'
        except DeadLink as error:
            problems.append(f"{document}: {link}: {error}")
            return attribute[0]

    before, body, after = re.split("</?main>", (SITE / page).read_text())
    body = re.sub(r'(<\w[^<>]* (?:href|src|srcset)=)"([^"]*)"', replace, body)
    (SITE / page).write_text(f"{before}<main>{body}</main>{after}")
    return problems


def main():
    if not shutil.which("mdbook"):
        sys.exit("mdbook is not on the PATH; `.ci/nightly site` installs it and builds the site")
    summary, listed = table_of_contents()
    problems = [f"{INDEX} does not list {it}" for it in sorted(documents() - listed)]
    problems += [f"{INDEX} lists {it}, which is missing" for it in sorted(listed - documents())]
    if not problems:
        run_mdbook(summary)
        problems = [problem for it in sorted(documents()) for problem in resolve_links(it)]
    if problems:
        sys.exit("\n".join(problems))
    # mdBook's own copy of the first page has the unresolved links.
    shutil.copy(SITE / "README.html", SITE / "index.html")
    print(f"{len(documents())} documents: {SITE / 'index.html'}")


if __name__ == "__main__":
    main()
