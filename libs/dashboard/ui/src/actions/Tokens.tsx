// Join tokens. The dashboard revokes them; they are created on the command line, so that no secret reaches a browser.
import { request } from "../api/client";
import type { Token } from "../api/types";
import { Command } from "../components/Layout";
import { command } from "../model/commands";
import { ActionButton } from "./ActionButton";
import { Confirm } from "./Confirm";

export const Invite = () => (
  <Command text="isthmus token create --cluster NAME | isthmus join --context NAME -">Invite a cluster:</Command>
);

export function RevokeButton({ token }: { token: Token }) {
  const dialog = (
    <Confirm
      title={`Revoke the token for ${token.for_cluster ?? "any cluster"}`}
      verb="Revoke"
      dangerous
      command={command("token", "revoke", token.id)}
      act={() => request("DELETE", `tokens/${encodeURIComponent(token.id)}`, {})}
      report={() => "The token is revoked."}
    >
      <p>No cluster can join with this token any more. Clusters that have joined stay.</p>
    </Confirm>
  );
  return (
    <ActionButton permission="revoke_token" dialog={dialog}>
      Revoke…
    </ActionButton>
  );
}
