/** The form for a new key or folder. */

import { field, heading, notice } from "../../components/parts.js";
import { path } from "../../lib/http.js";
import { withoutLeadingSlashes } from "../../lib/key-names.js";
import { h } from "../../lib/render.js";
import { may } from "../../lib/rights.js";
import { Draft } from "./draft.js";
import { editor } from "./editor.js";
import { folderLink, keyLink, trail } from "./names.js";
import { Saving } from "./saving.js";
import { writeKey } from "./store.js";

/**
 * @param {import("../../lib/page.js").Context} context
 * @param {string} folder Empty, or with a slash at its end.
 * @returns {import("../../lib/page.js").Page}
 */
export function create(context, folder) {
  const { update } = context;
  const draft = new Draft(folder);
  const saving = new Saving(update);
  const fields = editor(draft, context);
  const proposed = context.option("name");
  let name = proposed;
  const fullName = () => withoutLeadingSlashes(folder + name);
  draft.rename(fullName());
  /** What is wrong with the name. */
  let problem = "";
  let isCreated = false;

  const checkName = async () => {
    const checked = name;
    const found = await findProblem(context.dc, checked === "" ? "" : fullName());
    if (checked === name) {
      problem = found;
      update();
    }
  };

  const save = async () => {
    await checkName();
    if (problem !== "") {
      document.getElementById("name")?.focus();
      return;
    }
    const key = fullName();
    const isFolder = key.endsWith("/");
    await saving.run(isFolder ? new Draft(key) : draft, async (content) => {
      if (await writeKey(context, key, content, 0)) {
        isCreated = true;
        context.say(`Created ${key}.${!isFolder && draft.unchecked ? " The syntax was not checked." : ""}`);
        context.go(isFolder ? folderLink(context, key) : keyLink(context, key));
      } else {
        problem = `A ${isFolder ? "folder" : "key"} with this name already exists.`;
      }
    });
  };

  return {
    title: () => "Create a key",
    isUnsaved: () => !isCreated && (name !== proposed || draft.isChanged()),
    view: () => [
      heading("Create a key or a folder", { above: trail(context, `${folder}new`) }),
      h(
        "form",
        {
          onsubmit: (event) => {
            event.preventDefault();
            save();
          },
        },
        field(folder === "" ? "Name" : `Name in ${folder}`, {
          hint: "Slashes separate folders. A name that ends with a slash creates an empty folder.",
          error: problem,
          input: {
            id: "name",
            value: name,
            autocomplete: "off",
            autocapitalize: "off",
            spellcheck: "false",
            oninput: (event) => {
              name = event.currentTarget.value;
              draft.rename(fullName());
              problem = "";
              update();
            },
            onchange: checkName,
          },
        }),
        h(
          "div",
          { key: "renamed", "aria-live": "polite" },
          name !== "" && fullName() !== "" && fullName() !== folder + name
            ? notice("info", "Leading slashes are dropped, so the name will be ", h("code", null, fullName()), ".")
            : null,
        ),
        name.endsWith("/") ? null : fields(false),
        saving.view(),
        h(
          "div",
          { class: "actions" },
          h("button", { type: "submit", class: "button main" }, name.endsWith("/") ? "Create folder" : "Create key"),
        ),
      ),
    ],
  };
}

/**
 * Why there cannot be a key of this name; empty if there can.
 * @param {string} dc
 * @param {string} key
 */
async function findProblem(dc, key) {
  if (key === "") {
    return "Enter a name.";
  }
  try {
    path`/v1/kv/${key}`;
  } catch (error) {
    return error instanceof Error ? error.message : String(error);
  }
  return (await may(dc, "key", "write", key)) ? "" : "Your token lacks key:write for this name.";
}
