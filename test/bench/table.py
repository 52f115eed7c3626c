"""Prints a benchmark's results as a Markdown table, which test/bench/all copies into the manual."""


def cell(value):
    if value is None:
        return ""
    if isinstance(value, float):
        return f"{value:.{0 if value >= 100 else 1 if value >= 10 else 2}f}"
    return str(value)


def print_table(header, rows):
    """The first column has the labels. The others are aligned to the right."""
    lines = [header, ["---", *["---:"] * (len(header) - 1)], *([cell(value) for value in row] for row in rows)]
    print("".join(f"| {' | '.join(line)} |\n" for line in lines), flush=True)
