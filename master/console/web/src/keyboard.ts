import { useEffect } from "preact/hooks";
import { href } from "./router";

/** The pages of the menu, with the key that opens each after "g". */
export const USER_MENU = [
  { page: "", label: "Home", key: "h" },
  { page: "runs", label: "Runs", key: "j" },
  { page: "agents", label: "Agents", key: "a" },
  { page: "calendar", label: "Calendar", key: "l" },
  { page: "usage", label: "Usage", key: "i" },
];
export const OPERATOR_MENU = [
  { page: "overview", label: "Overview", key: "o" },
  { page: "frameworks", label: "Frameworks", key: "f" },
  { page: "tasks", label: "Tasks", key: "t" },
  { page: "roles", label: "Roles", key: "r" },
  { page: "plan", label: "Plan", key: "p" },
  { page: "reclaims", label: "Reclaims", key: "c" },
  { page: "offers", label: "Offers", key: "e" },
  { page: "reservations", label: "Reservations", key: "s" },
  { page: "volumes", label: "Volumes", key: "v" },
  { page: "maintenance", label: "Maintenance", key: "m" },
];
export const MENU = [...USER_MENU, ...OPERATOR_MENU];

function moveToRow(step: number): void {
  const rows = [...document.querySelectorAll("main tbody")].filter((row) => row.querySelector("a"));
  const index = rows.findIndex((row) => row.contains(document.activeElement));
  rows[Math.max(0, Math.min(rows.length - 1, index + step))]?.querySelector("a")?.focus();
}

function focusSearch(): void {
  const find = (selector: string) => document.querySelector<HTMLElement>(selector);
  (find("main input[type=search]") ?? find("input[type=search]"))?.focus();
}

export function useShortcuts(showHelp: () => void): void {
  useEffect(() => {
    let previous = "";
    const actions = new Map([
      ["/", focusSearch],
      ["?", showHelp],
      ["j", () => moveToRow(1)],
      ["k", () => moveToRow(-1)],
    ]);
    const onKey = (event: KeyboardEvent) => {
      const target = event.target as HTMLElement;
      if (event.key === "Escape" && target.matches("input[type=search]")) target.blur();
      if (event.ctrlKey || event.metaKey || event.altKey) return;
      if (target.closest("input, textarea, select, dialog")) return;
      const item = previous === "g" ? MENU.find((each) => each.key === event.key) : undefined;
      const action = item ? () => (location.hash = href(item.page)) : actions.get(event.key);
      previous = event.key;
      if (action) {
        event.preventDefault();
        action();
      }
    };
    addEventListener("keydown", onKey);
    return () => removeEventListener("keydown", onKey);
  }, []);
}
