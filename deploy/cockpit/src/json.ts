/**
 * Reads the output of `corral ... --json`. Other releases omit or add fields, so a field that is missing or has an
 * unexpected type becomes an empty value of the expected type.
 */
export type Path = (string | number)[];

export function at(value: unknown, ...path: Path): unknown {
  let found = value;
  for (const step of path) {
    if (typeof found !== "object" || found === null || !Object.hasOwn(found, step)) return undefined;
    found = (found as Record<string | number, unknown>)[step];
  }
  return found;
}

export function text(value: unknown, ...path: Path): string {
  const found = at(value, ...path);
  return typeof found === "string" ? found : typeof found === "number" ? String(found) : "";
}

export function number(value: unknown, ...path: Path): number {
  const found = at(value, ...path);
  return typeof found === "number" && Number.isFinite(found) ? found : 0;
}

export function isTrue(value: unknown, ...path: Path): boolean {
  return at(value, ...path) === true;
}

export function list(value: unknown, ...path: Path): unknown[] {
  const found = at(value, ...path);
  return Array.isArray(found) ? found : [];
}

export function texts(value: unknown, ...path: Path): string[] {
  return list(value, ...path).filter((one): one is string => typeof one === "string");
}

export function entries(value: unknown, ...path: Path): [string, unknown][] {
  const found = at(value, ...path);
  return typeof found === "object" && found !== null && !Array.isArray(found) ? Object.entries(found) : [];
}
