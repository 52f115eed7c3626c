/**
 * Performs every action on a volume once, against a cluster of three local nodes. Some names contain HTML that would run if
 * it were not escaped.
 */
import { truncateSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import * as actions from "./actions.mjs";
import { MARKUP, Node, attachLoopDevice, createImage, exited, run, screenshot, start } from "./fixture.mjs";

async function failAndRejoin(view, node, image) {
  await node.kill();
  await actions.tab(view, "Events");
  for (const event of ["was declared dead", "was fenced by one", "was recovered by one"])
    await view.getByText(`${node.name} ${event}`).first().waitFor();
  await screenshot(view, "events");
  await actions.waitForState(view, node, "failed");
  await node.start(image, "services");
  await actions.waitForState(view, node, "online");
}

/** One node has a lock on a file, and a process of another one waits for it. */
async function waitForLock(view, one, two) {
  writeFileSync(join(one.root, MARKUP), "");
  const holder = start(["flock", "--no-fork", join(one.root, MARKUP), "sleep", "infinity"]);
  await actions.tab(view, "Locks");
  const waiter = start(["flock", join(two.root, MARKUP), "true"]);
  const waits = view.getByRole("grid", { name: "Waiters on all nodes" });
  await waits.getByText(`/${MARKUP}`, { exact: true }).waitFor();
  await waits.getByText(/: (sleep|flock) \(PID \d+/).nth(1).waitFor();
  await screenshot(view, "waiting");
  await actions.choose(view, "Actions", "Unmount");
  await actions.isRefused(view, "Unmount", /in use by process/);
  await actions.press(view, "Cancel");
  // The services were stopped for the unmount, and are available again at once.
  await actions.tab(view, "Services");
  await view.getByText("There are no services").waitFor();
  holder.kill();
  waiter.kill();
  await Promise.all([exited(holder), exited(waiter)]);
}

async function visitTabs(view) {
  for (const name of ["Nodes", "Activity", "Space", "Quotas", "Settings"]) {
    await actions.tab(view, name);
    await view.getByLabel("Loading").first().waitFor({ state: "detached" });
    await screenshot(view, name.toLowerCase());
  }
}

/** Cockpit's theme setting overrides the system's. */
async function followTheme(page, view) {
  const choose = async (style) => {
    await page.locator("#toggle-menu").click();
    await page.locator(`#${style}`).click();
    await page.keyboard.press("Escape");
  };
  await choose("dark");
  await view.locator("html.pf-v6-theme-dark").waitFor();
  await choose("auto");
  await view.locator("html:not(.pf-v6-theme-dark)").waitFor();
}

async function onImageFile(page, view, image, [one, two, three]) {
  await actions.createVolume(view, image);
  run("corral", "config", "set", image, "failure-timeout", "2s");
  await actions.mountVolume(view, image, one);
  await two.start(image, "services");
  await three.start(image, "services");
  await view.getByText(three.root, { exact: true }).first().waitFor();
  await screenshot(view, "volumes");
  await followTheme(page, view);
  await actions.openVolume(view, one.root);
  for (const node of [one, two, three]) await actions.waitForState(view, node, "online");
  await failAndRejoin(view, two, image);
  await actions.expelAndAdmit(view, three);
  await actions.freezeAndThaw(view);
  await actions.addJournals(view);
  truncateSync(image, 768 << 20);
  await actions.grow(view);
  await actions.setQuota(view, MARKUP);
  await waitForLock(view, one, two);
  await visitTabs(view);
  for (const node of [two, three]) await node.unmount();
  await actions.choose(view, "Actions", "Unmount");
  await actions.confirm(view, "Unmount");
}

/** Two hosts share a disk without reservations, so an operator must confirm that a dead node is off. */
async function onDisks(view, image, [one, two]) {
  const devices = [attachLoopDevice(image), attachLoopDevice(image)];
  writeFileSync("/etc/fstab", `${devices[0]} ${one.root} corral noauto 0 0\n`);
  await actions.openVolume(view, one.root);
  await actions.changeSetting(view, "failure-timeout", "soon", /soon/, "1s");
  await actions.changeSetting(view, "fence", "magic", /magic/, "manual");
  await actions.choose(view, "Actions", "Mount");
  await actions.fillMount(view, one);
  await actions.confirm(view, "Mount");
  await two.start(devices[1]);
  await actions.waitForState(view, two, "online");
  await two.kill();
  await view.getByRole("button", { name: "Confirm fencing" }).click();
  await screenshot(view, "acknowledge");
  await actions.shows(view, "corral fence ack -y");
  await actions.confirm(view, "Confirm");
  await actions.waitForState(view, two, "failed");
  await actions.choose(view, "Actions", "Unmount");
  await actions.confirm(view, "Unmount");
}

export async function everyAction({ page, view }) {
  const image = createImage("volume");
  const nodes = [new Node("one"), new Node("two", MARKUP), new Node("<img/src=x/onerror=alert(1)>", "three")];
  await onImageFile(page, view, image, nodes);
  await onDisks(view, image, nodes);
  run("fsck.corral", "-n", image);
}
