/** The browser tests' fixture: Cockpit with the built plugin, headless Chromium, and nodes on this host. */
import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { mkdirSync, mkdtempSync, rmSync, symlinkSync } from "node:fs";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { delimiter, join, resolve } from "node:path";
import { fileURLToPath } from "node:url";
import { chromium } from "playwright-core";

export const [tools, screenshots] = process.argv.slice(2).map((directory) => resolve(directory));
export const directory = mkdtempSync(join(tmpdir(), "corral-page-"));
/** In place of /etc/fstab. */
export const fstab = join(directory, "fstab");
const environment = {
  ...process.env,
  PATH: [tools, process.env.PATH].join(delimiter),
  XDG_DATA_HOME: join(directory, "data"),
  LIBMOUNT_FSTAB: fstab,
};
export const TIMEOUT_MS = 60_000;
const children = [];
const nodes = [];

export function run(...command) {
  return execFileSync(command[0], command.slice(1), { env: environment, encoding: "utf8" });
}

export function start(command, changes = {}) {
  const child = spawn(command[0], command.slice(1), { env: { ...environment, ...changes }, stdio: "inherit" });
  children.push(child);
  return child;
}

export function ended(child) {
  return child.exitCode !== null || child.signalCode !== null
    ? Promise.resolve()
    : new Promise((done) => child.once("exit", done));
}

function freePort() {
  return new Promise((done) => {
    const server = createServer().listen(0, "127.0.0.1", () => {
      const { port } = server.address();
      server.close(() => done(port));
    });
  });
}

/** Starts Cockpit with the directory `binaries` first in PATH. Returns a URL that needs no password. */
export async function startCockpit(binaries = tools) {
  const packages = join(directory, "data/cockpit");
  if (mkdirSync(packages, { recursive: true }))
    symlinkSync(fileURLToPath(new URL("../../dist", import.meta.url)), join(packages, "corral"));
  const port = await freePort();
  const address = `http://127.0.0.1:${port}`;
  const listening = ["--port", String(port), "--address", "127.0.0.1"];
  start(["/usr/lib/cockpit/cockpit-ws", ...listening, "--local-session", "cockpit-bridge"], {
    PATH: [binaries, environment.PATH].join(delimiter),
  });
  const end = Date.now() + TIMEOUT_MS;
  // Cockpit does not report when it is listening.
  while (!(await fetch(address).catch(() => null))) {
    assert.ok(Date.now() < end, "cockpit-ws does not answer");
    await new Promise((done) => setTimeout(done, 50));
  }
  return address;
}

/** Browser errors go to `errors`, including violations of Cockpit's content security policy. */
export async function startBrowser(errors) {
  const executablePath = run("sh", "-c", "command -v chromium || command -v chromium-browser").trim();
  const args = ["--disable-gpu", "--disable-quic", "--no-first-run", "--disable-background-networking"];
  const browser = await chromium.launch({ executablePath, args: [...args, "--disable-component-update", "--disable-sync"] });
  const page = await browser.newPage({ viewport: { width: 1280, height: 900 }, locale: "en-GB", reducedMotion: "reduce" });
  page.setDefaultTimeout(TIMEOUT_MS);
  page.on("pageerror", (error) => errors.push(String(error)));
  page.on("console", (message) => message.type() === "error" && errors.push(message.text()));
  page.on("dialog", (dialog) => {
    errors.push(`a script of the volume's ran: ${dialog.message()}`);
    void dialog.dismiss();
  });
  return { browser, page };
}

/** Opens the plugin from Cockpit's menu, and returns its frame. */
export async function openPage(page, address) {
  await page.goto(address);
  await page.locator("#host-apps").getByText("Corral", { exact: true }).click();
  return page.frameLocator('iframe[name^="cockpit1:localhost/corral"]');
}

/** Takes three screenshots: light, dark, and at phone width, where nothing may overflow. */
export async function screenshot(view, name) {
  const top = view.locator("html");
  const page = top.page();
  const take = async (look) => {
    if (!screenshots) return;
    // Colour changes are animated.
    await top.evaluate(() => {
      const fading = document.getAnimations().filter((one) => one instanceof CSSTransition);
      return Promise.allSettled(fading.map((one) => one.finished));
    });
    await page.screenshot({ path: join(screenshots, `${name}${look}.png`) });
  };
  if (screenshots) mkdirSync(screenshots, { recursive: true });
  await take("");
  await page.emulateMedia({ colorScheme: "dark" });
  await take("-dark");
  await page.emulateMedia({ colorScheme: "light" });
  const size = page.viewportSize();
  await page.setViewportSize({ width: 390, height: 844 });
  const tooWide = await top.evaluate((html) => html.scrollWidth - html.clientWidth);
  await take("-phone");
  await page.setViewportSize(size);
  assert.ok(tooWide <= 0, `${name} sticks out by ${tooWide} pixels on a phone`);
}

export class Node {
  /** `place` is the last component of its mount point. */
  constructor(name, place = name) {
    this.name = name;
    this.root = join(directory, place);
    nodes.push(this);
  }

  async options() {
    return `node=${this.name},addr=127.0.0.1,port=${await freePort()}`;
  }

  async start(device, ...others) {
    mkdirSync(this.root, { recursive: true });
    this.process = start(["mount.corral", "-f", "-o", [await this.options(), ...others].join(","), device, this.root]);
  }

  async kill() {
    this.process.kill("SIGKILL");
    await ended(this.process);
    run("umount", "-l", this.root);
  }

  async unmount() {
    run("corral", "node", "leave", this.root);
    await ended(this.process);
  }
}

function tryTo(...command) {
  try {
    execFileSync(command[0], command.slice(1), { stdio: "ignore" });
  } catch {
    // It was done before.
  }
}

export function cleanUp(devices) {
  for (const child of children) child.kill("SIGKILL");
  for (const node of nodes) tryTo("umount", "-l", node.root);
  for (const device of devices) tryTo("losetup", "-d", device);
  rmSync(directory, { recursive: true, force: true });
}
