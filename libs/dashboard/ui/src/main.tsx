// Starts the dashboard.
import { render } from "preact";
import { startUpdates } from "./api/live";
import { App } from "./shell/App";
import { onShortcut } from "./shell/keys";
import "./styles/index.css";

startUpdates();
document.addEventListener("keydown", onShortcut);
render(<App />, document.body);
