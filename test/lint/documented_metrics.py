#!/usr/bin/env python3
"""Checks the metrics reference, the dashboard and the alert rules against the code, and tries each rule with promtool.

With --write it renews the table of the reference."""

import json
import pathlib
import re
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from typing import NamedTuple

from documented_messages import strings

TREE = pathlib.Path(__file__).resolve().parents[2]
SOURCE = TREE / "fs/mount/console/mount_metrics.cpp"
REFERENCE = TREE / "docs/reference/metrics.md"
TROUBLESHOOTING = TREE / "docs/guide/troubleshooting.md"
DASHBOARD = TREE / "docs/grafana-dashboard.json"
RULES = TREE / "deploy/helm/corral-csi/corral-alerts.yml"
METRIC = re.compile(r"corral_[a-z_]+")
TABLE_HEAD = "| Metric | Type | Labels | Meaning |\n|---|---|---|---|\n"
SUFFIXES = {"counter": ["_total"], "info": ["_info"], "histogram": ["_bucket", "_count", "_sum"], "gauge": [""]}
# Each alert's faults. One is a series as a healthy node has it, and its value during the fault.
FAULTS = {
    "CorralMountDown": [("up", 0)],
    "CorralNodeOut": [("corral_withdrawn", 1), ("corral_member", 0)],
    "CorralLeaseExpired": [("corral_serving", 0)],
    "CorralStalled": [("corral_stalls", 2), ("corral_nodes_not_recovered", 1)],
    "CorralNodeAbsent": [("corral_nodes_absent", 1)],
    "CorralNodeRejoined": [("corral_last_rejoin_timestamp_seconds", 600)],
    "CorralLostChanges": [("corral_lost_files", 3)],
    "CorralSpaceLow": [("corral_space_low", 1)],
    "CorralContention": [("corral_contended_files", 2)],
    "CorralFrozen": [("corral_frozen", 1)],
    "CorralDamage": [("corral_damaged_objects", 1)],
    "CorralServiceAtRisk": [("corral_service_problems", 1)],
    "CorralSlowHeartbeat": [("corral_heartbeat_slow", 1)],
    "CorralPathDown": [("corral_path_up", 0)],
    "CorralQuotaFull": [("corral_full_quotas", 2)],
    "CorralLossyLink": [("corral_lossy_links", 1)],
    "CorralSlowDisk": [("corral_disk_slow", 1)],
    "CorralCacheSmall": [("corral_cache_small", 1)],
    "CorralSettingsPending": [("corral_settings_pending", 1)],
    "CorralMixedReleases": [("corral_member_releases", 2)],
}
HEALTHY_AT_ONE = {"up", "corral_member", "corral_serving", "corral_path_up", "corral_member_releases"}
FAULT_AT_MINUTE = 10


class Family(NamedTuple):
    name: str
    kind: str
    labels: list[str]
    meaning: str

    def series(self) -> list[str]:
        return [self.name + suffix for suffix in SUFFIXES[self.kind]]


class Rule(NamedTuple):
    name: str
    expression: str
    minutes: int
    runbook: str


def families() -> list[Family]:
    """A family's name is followed by its help text, or by its type and then its help text."""
    source = SOURCE.read_text()
    unlabelled = {name: kind for kind, name in re.findall(r'add_(counter|gauge)\(out, "(\w+)"', source)}
    texts = strings(source)
    found = []
    for index, name in enumerate(texts):
        if not METRIC.fullmatch(name):
            continue
        kind = texts[index + 1] if texts[index + 1] in SUFFIXES else unlabelled.get(name, "gauge")
        at = index + (2 if texts[index + 1] in SUFFIXES else 1)
        sample = next((text for text in texts[at + 1:at + 3] if '="' in text and name not in unlabelled), "")
        labels = ["service"] if name in ("corral_service_here", "corral_service_running",
                                         "corral_service_standby_nodes") else re.findall(r'(\w+)="', sample)
        found.append(Family(name, kind, labels, texts[at]))
    return sorted(found)


def table_of(listed: list[Family]) -> str:
    rows = (f"| `{one.name if one.kind == 'histogram' else one.series()[0]}` | {one.kind} | "
            f"{', '.join(f'`{label}`' for label in one.labels)} | {one.meaning}. |\n" for one in listed)
    return TABLE_HEAD + "".join(rows)


def rules() -> list[Rule]:
    def field(text: str, name: str) -> str:
        return match[1] if (match := re.search(rf"^ +{name}: (.*)", text, re.MULTILINE)) else ""

    def minutes(duration: str) -> int:
        return int(duration[:-1]) * {"m": 1, "d": 1440}[duration[-1]] if duration else 0
    return [Rule(text.split()[0], field(text, "expr"), minutes(field(text, "for")), field(text, "runbook"))
            for text in RULES.read_text().split("- alert:")[1:]]


def differences(listed: list[Family]) -> Iterator[str]:
    known = {series for one in listed for series in one.series()}
    shown = set(METRIC.findall(DASHBOARD.read_text()))
    page = TROUBLESHOOTING.read_text()
    anchors = {re.sub(r"[^\w -]", "", title).lower().replace(" ", "-") for title in re.findall(r"^#+ (.*)", page, re.M)}
    if table_of(listed) not in REFERENCE.read_text():
        yield "docs/reference/metrics.md differs from the code: run test/lint/documented_metrics.py --write"
    yield from (f"the dashboard shows {name}, which does not exist" for name in shown - known)
    for rule in rules():
        used = set(METRIC.findall(rule.expression))
        yield from (f"{rule.name} uses {name}, which does not exist" for name in used - known)
        yield from (f"the dashboard lacks {name}, of {rule.name}" for name in used - shown)
        if rule.runbook.removeprefix("troubleshooting.md#") not in anchors:
            yield f"{rule.name}: the troubleshooting page has no section {rule.runbook}"
        if not re.search(rf"^\| `{rule.name}` .*\({rule.runbook.removeprefix('troubleshooting.md')}\)", page, re.M):
            yield f"{rule.name}: the table of alarms has no row that leads to {rule.runbook}"
        if rule.name not in FAULTS:
            yield f"{rule.name} has no test in FAULTS"


def scenario(rule: Rule, faulty: str, value: int) -> dict[str, object]:
    """Of two nodes, the second has the fault. This alert alone fires, once, and not before its time."""
    step = 4 if rule.minutes > 60 else 1
    due = FAULT_AT_MINUTE * step + rule.minutes
    names = {name for faults in FAULTS.values() for name, _ in faults}
    inputs = []
    for node in ("one", "two"):
        labels = f'job="corral",instance="{node}"'
        inputs.append({"series": f'corral_mount_info{{{labels},lock_table="c:v"}}', "values": f"1x{due // step + 1}"})
        for name in sorted(names):
            healthy = int(name in HEALTHY_AT_ONE)
            later = value if (node, name) == ("two", faulty) else healthy
            inputs.append({"series": f"{name}{{{labels}}}",
                           "values": f"{healthy}x{FAULT_AT_MINUTE - 1} {later}x{rule.minutes // step + 1}"})
    firing = 'count by (alertname) (ALERTS{alertstate="firing"})'
    return {"name": f"{rule.name} for {faulty}", "interval": f"{step}m", "input_series": inputs, "promql_expr_test": [
        {"expr": firing, "eval_time": f"{due - 1}m", "exp_samples": []},
        {"expr": firing, "eval_time": f"{due}m",
         "exp_samples": [{"labels": f'{{alertname="{rule.name}"}}', "value": 1}]}]}


def long_outage() -> dict[str, object]:
    """The mount's own series end when it goes down, and the alert must outlast them."""
    labels = '{job="corral",instance="one"}'
    return {"name": "CorralMountDown after two days", "interval": "1m", "input_series": [
        {"series": f"up{labels}", "values": "1x9 0x2900"}, {"series": f"corral_withdrawn{labels}", "values": "0x9"}],
        "promql_expr_test": [{"expr": 'count(ALERTS{alertstate="firing"})', "eval_time": "48h",
                              "exp_samples": [{"labels": "{}", "value": 1}]}]}


def try_rules() -> int:
    tests = [long_outage()]
    tests += [scenario(rule, *fault) for rule in rules() for fault in FAULTS.get(rule.name, [])]
    with tempfile.NamedTemporaryFile("w", suffix=".yml") as file:
        json.dump({"rule_files": [str(RULES)], "evaluation_interval": "1m", "tests": tests}, file)
        file.flush()
        return subprocess.run(["promtool", "test", "rules", file.name], check=False).returncode


def main() -> int:
    listed = families()
    if "--write" in sys.argv:
        REFERENCE.write_text(REFERENCE.read_text().split(TABLE_HEAD)[0] + table_of(listed))
    problems = list(differences(listed))
    for problem in problems:
        print(problem)
    return 1 if problems else try_rules()


if __name__ == "__main__":
    sys.exit(main())
