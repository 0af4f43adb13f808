// What is shown on top of the page: one dialog, and one notification.
import { signal } from "@preact/signals";
import type { VNode } from "preact";

const TOAST_MS = 8000;

export const dialog = signal<VNode | null>(null);
export const toast = signal("");
let timer: number | undefined;

export function openDialog(content: VNode): void {
  dialog.value = content;
}

export function closeDialog(): void {
  dialog.value = null;
}

export function notify(text: string): void {
  toast.value = text;
  clearTimeout(timer);
  timer = window.setTimeout(() => (toast.value = ""), TOAST_MS);
}
