import "@patternfly/react-core/dist/styles/base.css";
import { createRoot } from "react-dom/client";
import { App } from "./views/App";
import { followTheme } from "./theme";
// Imported after the widgets' style sheets, which it overrides.
import "./page.css";

followTheme();
const container = document.getElementById("app");
if (container) window.cockpit.transport.wait(() => createRoot(container).render(<App />));
