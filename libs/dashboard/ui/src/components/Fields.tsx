// The fields of forms.
import type { Signal } from "@preact/signals";
import type { InputHTMLAttributes } from "preact";

interface Props {
  label: string;
  text: Signal<string>;
}

export function Field({ label, text, error, ...input }: Props & { error?: string | false } & InputHTMLAttributes) {
  return (
    <label class="field">
      {label}
      <input
        value={text.value}
        onInput={(event) => (text.value = event.currentTarget.value)}
        aria-invalid={!!error}
        autocomplete="off"
        maxLength={200}
        {...input}
      />
      {error && <span class="alarm">{error}</span>}
    </label>
  );
}

export function Checkbox({ label, checked }: { label: string; checked: Signal<boolean> }) {
  return (
    <label class="check">
      <input
        type="checkbox"
        checked={checked.value}
        onChange={(event) => (checked.value = event.currentTarget.checked)}
      />
      {label}
    </label>
  );
}

export function Select({ label, text, options }: Props & { options: string[] }) {
  return (
    <label class="field">
      {label}
      <select value={text.value} onChange={(event) => (text.value = event.currentTarget.value)}>
        {options.map((option) => (
          <option key={option}>{option}</option>
        ))}
      </select>
    </label>
  );
}
