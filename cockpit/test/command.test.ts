import { execFileSync } from "node:child_process";
import { describe, expect, it } from "vitest";
import { commandsTo, isTarget, quoteCommand } from "../src/command";
import { SPECIAL_NAMES } from "./samples";

describe("commands", () => {
  it("take a name as one word that is no option", () => {
    for (const name of SPECIAL_NAMES)
      for (const [command] of [
        commandsTo.expel("/mydata", name),
        commandsTo.admit("/mydata", name),
        commandsTo.acknowledge("/mydata", name),
        commandsTo.changeService("/mydata", "stop", name),
        commandsTo.limit("/mydata", "user", name, "10G", ""),
      ]) {
        expect(command?.at(-1)).toBe(name);
        expect(command?.indexOf("--")).toBeGreaterThan(0);
      }
  });

  it("are shown as a shell would read them", () => {
    const words = [...SPECIAL_NAMES, "plain", "", "two\nlines"];
    const read = execFileSync("sh", ["-c", `printf '%s\\0' ${quoteCommand(words)}`], { encoding: "utf8" });
    expect(read.split("\0").slice(0, -1)).toEqual(words);
  });

  it("create a volume, choose how it is fenced, and mount it", () => {
    const volume = { device: "/dev/sdb", cluster: "a", name: "b", journals: 3, fence: "manual", erase: true, directory: "/m" };
    expect(commandsTo.create(volume).map(quoteCommand)).toEqual([
      "mkfs.corral -q -O -t a:b -j 3 /dev/sdb",
      "corral config set /dev/sdb fence manual",
      "mkdir -p /m",
      "mount.corral /dev/sdb /m",
    ]);
    const plain = { ...volume, fence: "scsi-pr", erase: false, directory: "" };
    expect(commandsTo.create(plain).map(quoteCommand)).toEqual(["mkfs.corral -q -t a:b -j 3 /dev/sdb"]);
  });

  it("work on devices and directories only", () => {
    expect(["/dev/sdb", "iscsi://host/target/1"].every(isTarget)).toBe(true);
    expect(["", "/", "-O", "sdb", "iscsi://"].some(isTarget)).toBe(false);
  });
});
