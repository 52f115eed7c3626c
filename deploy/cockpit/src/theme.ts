/**
 * Follows Cockpit's light or dark theme. The shell stores the choice in localStorage["shell:style"] ("auto", "light" or
 * "dark"), and notifies pages in its window with the event "cockpit-style" (pkg/lib/cockpit-dark-theme.ts in Cockpit).
 */
const systemIsDark = window.matchMedia("(prefers-color-scheme: dark)");

function apply(choice: string): void {
  const dark = choice === "dark" || (choice !== "light" && systemIsDark.matches);
  document.documentElement.classList.toggle("pf-v6-theme-dark", dark);
}

function applyStored(): void {
  apply(localStorage.getItem("shell:style") ?? "auto");
}

export function followTheme(): void {
  applyStored();
  systemIsDark.addEventListener("change", applyStored);
  window.addEventListener("storage", applyStored);
  window.addEventListener("cockpit-style", (event) => {
    if (event instanceof CustomEvent) apply(String(event.detail?.style));
  });
}
