/** Space usage, from `corral df --groups --json`. */
import { list, number, text } from "../json";

export interface Group {
  number: number;
  block: number;
  blocks: number;
  free: number;
  inodes: number;
}

export interface Space {
  blockSize: number;
  blocks: number;
  free: number;
  inodes: number;
  groups: Group[];
}

export function readSpace(reply: unknown): Space {
  return {
    blockSize: number(reply, "block_size"),
    blocks: number(reply, "blocks"),
    free: number(reply, "free"),
    inodes: number(reply, "dinodes"),
    groups: list(reply, "groups").map((group, index) => ({
      number: index,
      block: number(group, "ri_addr"),
      blocks: number(group, "blocks"),
      free: number(group, "free"),
      inodes: number(group, "dinodes"),
    })),
  };
}

export interface Usage {
  sizeBytes: number;
  usedBytes: number;
}

/** From this usage on, a volume counts as nearly full, as for `corral status`. */
export const FULL_PERCENT = 90;

export function usageOfSpace({ blockSize, blocks, free }: Space): Usage | null {
  return blocks > 0 ? { sizeBytes: blocks * blockSize, usedBytes: (blocks - free) * blockSize } : null;
}

/** From `findmnt --json --bytes -o SIZE,USED`. Older versions print numbers as strings. Null if statfs(2) has failed. */
export function readMountUsage(reply: unknown): Usage | null {
  const field = (name: string) => Number(text(list(reply, "filesystems").at(-1), name));
  return field("size") > 0 ? { sizeBytes: field("size"), usedBytes: field("used") } : null;
}

export interface Cell {
  first: number;
  last: number;
  /** 0 to 1. */
  used: number;
}

/** Merges neighbouring resource groups into at most `limit` cells. */
export function cellsOf(groups: Group[], limit: number): Cell[] {
  const each = Math.max(1, Math.ceil(groups.length / limit));
  const cells: Cell[] = [];
  for (let from = 0; from < groups.length; from += each) {
    const part = groups.slice(from, from + each);
    const blocks = part.reduce((sum, group) => sum + group.blocks, 0);
    const free = part.reduce((sum, group) => sum + group.free, 0);
    cells.push({ first: from, last: from + part.length - 1, used: blocks > 0 ? 1 - free / blocks : 0 });
  }
  return cells;
}
