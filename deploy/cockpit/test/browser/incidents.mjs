/** The page of an idle node shows what the other nodes' processes do. */
import { closeSync, openSync, unlinkSync, writeSync } from "node:fs";
import { join } from "node:path";
import { openVolume, tab } from "./actions.mjs";
import { MARKUP, Node, createImage, exited, format, run, screenshot, start } from "./fixture.mjs";

const APPEND = 'while :; do echo line >> "$1"; done';

export async function incidents({ view }) {
  const image = format(createImage("volume"), "storage");
  run("corral", "config", "set", image, "failure-timeout", "60s");
  const [idle, two, three] = ["my-vm1", "my-vm2", "my-vm3"].map((name) => new Node(name));
  for (const node of [idle, two, three]) await node.start(image);
  await openVolume(view, idle.root);

  const writers = [two, three].map((node) => start(["sh", "-c", APPEND, "sh", join(node.root, MARKUP)]));
  await tab(view, "Top");
  const moving = view.getByRole("grid", { name: "Moving between nodes" });
  await moving.getByText(`/${MARKUP}`, { exact: true }).waitFor();
  await moving.getByText(`my-vm2: sh (PID ${writers[0].pid}, user root`).waitFor();
  await moving.getByText(`my-vm3: sh (PID ${writers[1].pid}, user root`).waitFor();
  await moving.getByText("Several nodes write it").waitFor();
  const processes = view.getByRole("grid", { name: "Busiest processes" });
  await processes.getByRole("button", { name: "Written" }).click();
  await processes.getByText(`PID ${writers[0].pid}, root`).waitFor();
  await screenshot(view, "top");
  for (const writer of writers) writer.kill();
  await Promise.all(writers.map(exited));

  const kept = openSync(join(two.root, "old.log"), "w");
  try {
    writeSync(kept, Buffer.alloc(8 << 20));
    unlinkSync(join(three.root, "old.log"));
    await tab(view, "Space");
    const deleted = view.getByRole("grid", { name: "Deleted files in use" });
    await deleted.getByText("/old.log").waitFor();
    await deleted.getByText(new RegExp(`my-vm2: .*PID ${process.pid},`)).waitFor();
    await screenshot(view, "deleted");
  } finally {
    closeSync(kept);
  }

  three.signal("SIGSTOP");
  await tab(view, "Top");
  await view.getByText("my-vm3: it has not replied in time").waitFor();
}
