/** The settings that the agent writes into `index.html`, under Consul's names. */

/**
 * @typedef {object} Config
 * @property {string} ContentPath The path of this page, with a slash at both ends.
 * @property {boolean} ACLsEnabled
 * @property {string} LocalDatacenter
 * @property {string} PrimaryDatacenter
 * @property {string} [NodeName] The agent that serves the page.
 * @property {string} [Release] The version of that agent.
 * @property {string} [DNSDomain] What names in DNS end with; `consul` unless the agent says otherwise.
 * @property {{dashboard_url_templates?: Record<string, string>}} [UIConfig]
 */

const block = document.querySelector("script[data-consul-ui-config]");

/** @type {Config} */
export const config = JSON.parse(block?.textContent ?? "{}");
