// What the browser remembers of the user's choices.
import { computed, effect, signal, type Signal } from "@preact/signals";

function stored<T extends string>(key: string, values: [T, ...T[]]): Signal<T> {
  const choice = signal(values[0]);
  try {
    choice.value = values.find((value) => value === localStorage.getItem(key)) ?? values[0];
    effect(() => localStorage.setItem(key, choice.value));
  } catch {
    // Without storage, the choice lasts until the page is closed.
  }
  return choice;
}

export const shortcuts = stored("isthmus.shortcuts", ["on", "off"]);
export const theme = stored("isthmus.theme", ["system", "light", "dark"]);

export function nextTheme(): void {
  theme.value = ({ system: "light", light: "dark", dark: "system" } as const)[theme.value];
}

const darkSystem = matchMedia("(prefers-color-scheme: dark)");
const systemIsDark = signal(darkSystem.matches);
darkSystem.addEventListener("change", (event) => (systemIsDark.value = event.matches));

export const isDark = computed(() => (theme.value === "system" ? systemIsDark.value : theme.value === "dark"));

effect(() => {
  document.documentElement.dataset.theme = theme.value;
});
