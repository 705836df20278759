/** Escapes control characters. Clients choose the names in a database, so text that contains one must not control a terminal. */

const CONTROL_CHARACTERS = /[\x00-\x08\x0b-\x1f\x7f-\x9f\u2028\u2029\u202a-\u202e\u2066-\u2069]/g;
const CONTROL_WITH_NEWLINES = /[\x00-\x1f\x7f-\x9f\u2028\u2029\u202a-\u202e\u2066-\u2069]/g;

function escapeControl(character: string): string {
  const code = character.charCodeAt(0);
  if (code < 0x20) return `^${String.fromCharCode(code + 0x40)}`;
  if (code === 0x7f) return '^?';
  return `\\u${code.toString(16).padStart(4, '0')}`;
}

/** Escapes characters that would move the cursor, change colors or reverse the text. Newlines and tabs are kept. */
export function escapeControls(text: string): string {
  return text.replaceAll(CONTROL_CHARACTERS, escapeControl);
}

/** Like `escapeControls`, but also escapes newlines and tabs. */
export function onOneLine(text: string): string {
  return text.replaceAll(CONTROL_WITH_NEWLINES, escapeControl);
}
