/** Tests the plugin with a large cluster, simulated by the canned output of test/replies.ts. */
import assert from "node:assert/strict";
import { mkdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { fileURLToPath, pathToFileURL } from "node:url";
import { build } from "esbuild";
import { card, tab } from "./actions.mjs";
import { scratch, screenshot } from "./fixture.mjs";

const NODES = 64;
const MOCK = `#!/bin/sh
case $1 in fence | quota | service | config) name=$1-$2 ;; *) name=$1 ;; esac
case $2 in --cluster | --deleted) name=$1$2 ;; esac
exec cat "$(dirname "$0")/$name.json"
`;

const FINDMNT = `#!/bin/sh
exec cat "$(dirname "$0")/findmnt.json"
`;

/** Creates a directory with a mock `corral` and `findmnt` that print the canned output. */
export async function mockTools() {
  const binaries = join(scratch, "mock");
  mkdirSync(binaries);
  writeFileSync(join(binaries, "corral"), MOCK, { mode: 0o755 });
  writeFileSync(join(binaries, "findmnt"), FINDMNT, { mode: 0o755 });
  const bundle = join(binaries, "replies.mjs");
  const source = fileURLToPath(new URL("../replies.ts", import.meta.url));
  await build({ entryPoints: [source], outfile: bundle, bundle: true, format: "esm", logLevel: "warning" });
  const { repliesOf } = await import(pathToFileURL(bundle));
  for (const [name, reply] of Object.entries(repliesOf(NODES)))
    writeFileSync(join(binaries, `${name}.json`), JSON.stringify(reply));
  return binaries;
}

export async function manyNodes({ view }) {
  await card(view, "/mydata").getByText("10.9 TiB of 18.2 TiB used").waitFor();
  await card(view, "/mydata").getByText("1 of 2 paths to mpatha is down").waitFor();
  await screenshot(view, "many-volumes");
  await view.getByRole("button", { name: "my-cluster:storage" }).click();
  const rows = view.getByRole("grid", { name: "Nodes" }).getByRole("row");
  await rows.nth(NODES).waitFor();
  for (const name of ["Nodes", "Top", "Locks", "Events", "Services", "Space", "Quotas", "Settings"]) {
    await tab(view, name);
    await view.getByLabel("Loading").first().waitFor({ state: "detached" });
    await screenshot(view, `many-${name.toLowerCase()}`);
  }
  await tab(view, "Nodes");
  await view.getByLabel("Find nodes by name").fill("my-vm63");
  await rows.nth(2).waitFor({ state: "detached" });
  assert.match(await rows.nth(1).innerText(), /my-vm63/);
}
