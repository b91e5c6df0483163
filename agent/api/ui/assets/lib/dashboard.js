/** The link to a service's dashboard, which the agent's setting `ui_config.dashboard_url_templates.service` describes. */

import { config } from "./config.js";

/**
 * Undefined without a template, or if it does not lead to a web page.
 * @param {string} dc
 * @param {string} service
 */
export function dashboardLink(dc, service) {
  /** Namespaces and partitions are empty where they are not supported. @type {Record<string, string>} */
  const values = { "Service.Name": service, Datacenter: dc };
  const template = config.UIConfig?.dashboard_url_templates?.service ?? "";
  const link = template.replace(/\{\{\s*([\w.]+)\s*\}\}/g, (_, name) => encodeURIComponent(values[name] ?? ""));
  return URL.canParse(link) && ["http:", "https:"].includes(new URL(link).protocol) ? link : undefined;
}
