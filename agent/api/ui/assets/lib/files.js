/** Files of the user's machine. */

/** Kept until the user has chosen, as browsers may drop an element that nothing refers to. @type {HTMLInputElement} */
let chooser;

/**
 * Lets the user choose a file.
 * @param {(file: File) => void} chosen Not called if the user chooses none.
 */
export function chooseFile(chosen) {
  chooser = document.createElement("input");
  chooser.type = "file";
  chooser.onchange = () => {
    const file = chooser.files?.[0];
    if (file) {
      chosen(file);
    }
  };
  chooser.click();
}

/**
 * Downloads bytes that the page has.
 * @param {string} name
 * @param {BlobPart} content
 */
export function saveFile(name, content) {
  const link = document.createElement("a");
  link.download = name;
  // Browsers add an ending to the name if they recognise the type.
  link.href = URL.createObjectURL(new Blob([content], { type: "application/octet-stream" }));
  link.click();
  // The download has begun by then.
  setTimeout(() => URL.revokeObjectURL(link.href));
}
