/** Tests the plugin with a large cluster, simulated by the canned output of test/replies.ts. */
import assert from "node:assert/strict";
import { mkdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { fileURLToPath, pathToFileURL } from "node:url";
import { build } from "esbuild";
import { tab } from "./actions.mjs";
import { directory, openPage, screenshot, startCockpit } from "./fixture.mjs";

const NODES = 64;
const MOCK = `#!/bin/sh
case $1 in fence | quota | service | config) name=$1-$2 ;; *) name=$1 ;; esac
exec cat "$(dirname "$0")/$name.json"
`;

/** Creates a directory with a fake `corral` that prints the canned output. */
async function makeMock() {
  const binaries = join(directory, "mock");
  mkdirSync(binaries);
  writeFileSync(join(binaries, "corral"), MOCK, { mode: 0o755 });
  const made = join(binaries, "replies.mjs");
  const source = fileURLToPath(new URL("../replies.ts", import.meta.url));
  await build({ entryPoints: [source], outfile: made, bundle: true, format: "esm", logLevel: "warning" });
  const { repliesOf } = await import(pathToFileURL(made));
  for (const [name, reply] of Object.entries(repliesOf(NODES)))
    writeFileSync(join(binaries, `${name}.json`), JSON.stringify(reply));
  return binaries;
}

export async function lookAtMany(page) {
  const view = await openPage(page, await startCockpit(await makeMock()));
  await screenshot(view, "many-volumes");
  await view.getByRole("button", { name: "my-cluster:storage" }).click();
  const rows = view.getByRole("grid", { name: "Nodes" }).getByRole("row");
  await rows.nth(NODES).waitFor();
  for (const name of ["Nodes", "Locks", "Events", "Services", "Space", "Quotas", "Settings"]) {
    await tab(view, name);
    await view.getByLabel("Loading").first().waitFor({ state: "detached" });
    await screenshot(view, `many-${name.toLowerCase()}`);
  }
  await tab(view, "Nodes");
  await view.getByLabel("Find nodes by name").fill("my-vm63");
  await rows.nth(2).waitFor({ state: "detached" });
  assert.match(await rows.nth(1).innerText(), /my-vm63/);
}
