#!/usr/bin/env python3
"""Every message that the pages under docs/ explain must be one that the programs can still say.

The first column of their tables of messages holds them between backquotes, with `...` for names and numbers. The words
between must stand, as they are, in a string of the sources; numbers, which the sources may compute, are not compared."""

import errno
import os
import pathlib
import re
import sys

TREE = pathlib.Path(__file__).resolve().parents[2]
PAGES = sorted(TREE.glob("docs/**/*.md"))
FOLDERS = ("base", "dlm", "fence", "fs", "journal", "tools")

STRING = re.compile(r'"((?:[^"\\\n]|\\.)*)"')
PLACEHOLDER = re.compile(r"\{[^{}]*\}")


def strings(source):
    """The strings of a C++ source, those joined that the compiler joins; \\0 where a value is put in."""
    joined, end = [], None
    for match in STRING.finditer(source):
        text = PLACEHOLDER.sub("\0", re.sub(r"\\(.)", r"\1", match[1]))
        if end is not None and not source[end:match.start()].strip():
            joined[-1] += text
        else:
            joined.append(text)
        end = match.end()
    return joined


def messages(page):
    """Line number and message, for each in the first column of a table whose head is `message` or `line`."""
    wanted = False
    for number, line in enumerate(page.splitlines(), 1):
        if not line.startswith("|"):
            wanted = False
        elif re.match(r"\| (message|line) \|", line, re.IGNORECASE):
            wanted = True
        elif wanted:
            for message in re.findall(r"`([^`]+)`", line.split(" | ")[0]):
                yield number, message


def fixed_words(message):
    """What is left of a message without the names and numbers in it. A message may be put together at its colons."""
    for part in re.split(r"\.\.\.|\b(?:my-vm)?\d+\b|\bN\b|\b(?:true|false)\b|: ", message):
        part = part.strip(" '\"(),;:.={}/")
        if re.search(r"[a-zA-Z]{2}", part):
            yield part


def can_be_said(words, said):
    """Whether the words stand in one string, or in two of which one is put into the other: "recovered {}", "node {}"."""
    if words in said:
        return True
    gaps = [gap.start() for gap in re.finditer(" ", words)]
    return any((words[:gap] + " \0" in said and words[gap + 1:] in said) or
               ("\0" + words[gap:] in said and words[:gap] in said) for gap in gaps)


def main():
    said = [text for folder in FOLDERS for file in sorted((TREE / folder).rglob("*")) if file.suffix in (".cpp", ".h")
            for text in strings(file.read_text())]
    said = "\n".join(said + [os.strerror(code) for code in errno.errorcode])
    found = [(page.relative_to(TREE), number, message) for page in PAGES for number, message in messages(page.read_text())]
    unknown = [(page, number, message, words) for page, number, message in found for words in fixed_words(message)
               if not can_be_said(words, said)]
    for page, number, message, words in unknown:
        print(f"{page}:{number}: no program says \"{words}\" (of `{message}`)")
    if len(found) < 100:
        sys.exit(f"docs: only {len(found)} messages found: has the form of the tables changed?")
    sys.exit(1 if unknown else 0)


if __name__ == "__main__":
    main()
