#!/usr/bin/env node
/**
 * Tests the built plugin inside Cockpit, against a real cluster of three local nodes. Some names contain HTML that would
 * run if it were not escaped. Every action is performed once. Run it as root.
 *   test/browser/story.mjs TOOLS [PICTURES]   TOOLS: the directory of corral; PICTURES: where to put screenshots
 */
import assert from "node:assert/strict";
import { closeSync, openSync, rmSync, truncateSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import * as actions from "./actions.mjs";
import { lookAtMany } from "./many.mjs";
import {
  Node,
  cleanUp,
  ended,
  directory,
  fstab,
  openPage,
  screenshot,
  screenshots,
  run,
  start,
  startBrowser,
  startCockpit,
} from "./fixture.mjs";

const SPECIAL_NAMES = "<img src=x onerror=alert(1)>";
const image = join(directory, "volume.img");
const devices = [];

async function dieAndComeBack(view, node) {
  await node.kill();
  await actions.tab(view, "Events");
  for (const happened of ["was declared dead", "was fenced by one", "was recovered by one"])
    await view.getByText(`${node.name} ${happened}`).first().waitFor();
  await screenshot(view, "events");
  await actions.waitForState(view, node, "offline");
  await node.start(image, "services");
  await actions.waitForState(view, node, "online");
}

/** One node has a lock on a file, and a process of another one waits for it. */
async function waitForLock(view, one, two) {
  writeFileSync(join(one.root, SPECIAL_NAMES), "");
  const holder = start(["flock", "--no-fork", join(one.root, SPECIAL_NAMES), "sleep", "infinity"]);
  await actions.tab(view, "Locks");
  const waiter = start(["flock", join(two.root, SPECIAL_NAMES), "true"]);
  await view.getByLabel("Resolve file paths").check();
  await view.getByText(SPECIAL_NAMES).first().waitFor();
  await screenshot(view, "waiting");
  await actions.choose(view, "Actions", "Unmount");
  await actions.isRefused(view, "Unmount", /in use by process/);
  await actions.press(view, "Cancel");
  // Services had to stop for that, and may run here again at once.
  await actions.tab(view, "Services");
  await view.getByText("There are no services").waitFor();
  holder.kill();
  waiter.kill();
  await Promise.all([ended(holder), ended(waiter)]);
}

async function lookAtAll(view) {
  for (const name of ["Nodes", "Activity", "Space", "Quotas", "Services", "Settings"]) {
    await actions.tab(view, name);
    await view.getByLabel("Loading").first().waitFor({ state: "detached" });
    await screenshot(view, name.toLowerCase());
  }
}

/** Cockpit's theme setting overrides the system's. */
async function followStyle(page, view) {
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

async function onImageFile(page, view, [one, two, three]) {
  await actions.createVolume(view, image);
  run("corral", "config", "set", image, "failure-timeout", "2s");
  await actions.mountVolume(view, image, one);
  await two.start(image, "services");
  await three.start(image, "services");
  await view.getByText(three.root, { exact: true }).first().waitFor();
  await screenshot(view, "volumes");
  await followStyle(page, view);
  await view.getByRole("article").filter({ hasText: one.root }).getByRole("button", { name: "test:page" }).click();
  for (const node of [one, two, three]) await actions.waitForState(view, node, "online");
  await dieAndComeBack(view, two);
  await actions.expelAndAdmit(view, three);
  await actions.freezeAndThaw(view);
  await actions.addJournals(view);
  truncateSync(image, 768 << 20);
  await actions.grow(view);
  await actions.setQuota(view, SPECIAL_NAMES);
  await actions.runService(view, [one, three], SPECIAL_NAMES);
  await waitForLock(view, one, two);
  await lookAtAll(view);
  for (const node of [two, three]) await node.unmount();
  await actions.choose(view, "Actions", "Unmount");
  await actions.confirm(view, "Unmount");
}

/** Two hosts share a disk without reservations, so an operator must confirm that a dead node is off. */
async function onDisks(view, [one, two]) {
  for (const _ of [one, two]) devices.push(run("losetup", "--find", "--show", image).trim());
  writeFileSync(fstab, `${devices[0]} ${one.root} corral noauto 0 0\n`);
  await view.getByRole("article").filter({ hasText: devices[0] }).getByRole("button", { name: "test:page" }).click();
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
  await actions.waitForState(view, two, "offline");
  await actions.choose(view, "Actions", "Unmount");
  await actions.confirm(view, "Unmount");
  rmSync(fstab);
}

async function main() {
  const errors = [];
  closeSync(openSync(image, "w"));
  truncateSync(image, 512 << 20);
  const { browser, page } = await startBrowser(errors);
  const nodes = [new Node("one"), new Node("two", SPECIAL_NAMES), new Node("<img/src=x/onerror=alert(1)>", "three")];
  try {
    const view = await openPage(page, await startCockpit());
    await onImageFile(page, view, nodes);
    await onDisks(view, nodes);
    run("fsck.corral", "-n", image);
    await lookAtMany(page);
    assert.deepEqual(errors, [], "the browser's console");
  } catch (failure) {
    await page.screenshot({ path: join(screenshots ?? tmpdir(), "corral-page-failed.png") });
    for (const frame of page.frames()) console.error((await frame.locator("body").innerText()).slice(0, 4000));
    console.error(errors);
    throw failure;
  } finally {
    await browser.close();
  }
}

try {
  await main();
  console.log("Everything that the page does was done: ok");
} finally {
  cleanUp(devices);
}
