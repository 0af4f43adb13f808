// A button that opens the confirmation of an action. Without the permission it stays, disabled, and says what is missing.
import type { ComponentChildren, VNode } from "preact";
import { useId } from "preact/hooks";
import { useSession } from "../api/routes";
import type { Api } from "../api/types";
import { sentence } from "../model/format";
import { openDialog } from "../state/overlay";

interface Props {
  permission: keyof Api["session"]["permissions"];
  /** Without a dialog, the button submits its form. */
  dialog?: VNode;
  disabled?: boolean;
  children: ComponentChildren;
}

export function ActionButton({ permission, dialog, disabled, children }: Props) {
  const { data, failure } = useSession();
  const id = useId();
  const { allowed, missing } = data?.permissions[permission] ?? { allowed: false, missing: failure?.error };
  return (
    <span class="action">
      <button
        disabled={!allowed || disabled}
        aria-describedby={missing ? id : undefined}
        onClick={dialog && (() => openDialog(dialog))}
      >
        {children}
      </button>
      {missing && <small id={id}>{sentence(missing)}</small>}
    </span>
  );
}
