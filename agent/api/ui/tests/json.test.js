import assert from "node:assert/strict";
import { test } from "node:test";
import { parseJson } from "../assets/lib/json.js";

/** @type {[string, string, string][]} What is wrong, the text, and the message. */
const WRONG = [
  ["nothing", "", "Line 1, column 1: expected a value, but the text ends"],
  ["a comma too many", '{\n  "a": 1,\n}', "Line 3, column 1: expected a name in double quotes, found }"],
  ["a comma too few", '{\n  "a": 1\n  "b": 2\n}', 'Line 3, column 3: expected a comma or }, found "b"'],
  ["a comma too many in a list", "[1,]", "Line 1, column 4: expected a value, found ]"],
  ["a list that is not closed", '{"a": [1, 2}', "Line 1, column 12: expected a comma or ], found }"],
  ["single quotes", "{'a': 1}", "Line 1, column 2: expected a name in double quotes or }, found 'a'"],
  ["no colon", '{"a" 1}', "Line 1, column 6: expected a colon, found 1"],
  ["a text that is not closed", '{"a": "b}', "Line 1, column 7: this string does not end on its line"],
  ["a line end in a text", '["a\nb"]', "Line 1, column 2: this string does not end on its line"],
  ["two values", "{} {}", "Line 1, column 4: expected nothing more, found {"],
  ["a number with a zero in front", '{"a": 01}', "Line 1, column 7: expected a value, found 01"],
  ["a word", "[true, maybe]", "Line 1, column 8: expected a value, found maybe"],
  ["a comment", '{\n// why\n"a": 1}', "Line 2, column 1: expected a name in double quotes or }, found //"],
  ["no end", '{"a": {', "Line 1, column 8: expected a name in double quotes or }, but the text ends"],
];

for (const [what, text, message] of WRONG) {
  test(`the place of ${what} is found`, () => {
    assert.equal(parseJson(text).error?.message, message);
  });
}

test("the error is where the wrong part begins", () => {
  const text = '{\n  "ä": "🙂",\n  oops\n}';
  const { error } = parseJson(text);
  assert.equal(text.slice(error?.at, (error?.at ?? 0) + 4), "oops");
});

test("valid JSON has no error", () => {
  const value = { a: [1, -2.5e3, '\u2028\\"', null, true, {}, []], "": "" };
  assert.deepEqual(parseJson(` ${JSON.stringify(value, null, 2)}\n`), { value });
});

test("a long text with an error at its end is read to there", () => {
  const text = `{"a": "${"\\n".repeat(500_000)}", "b": [${"1, ".repeat(100_000)}]}`;
  assert.equal(parseJson(text).error?.message, "Line 1, column 1300017: expected a value, found ]");
});
