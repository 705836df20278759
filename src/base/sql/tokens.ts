/** Splits SQL into tokens like SQLite's own tokenizer (tokenize.c). It never fails: rejecting invalid SQL is left to the server. */

export type TokenKind =
  | 'space'
  | 'comment'
  | 'word'
  | 'string' // '...', x'...'
  | 'name' // "...", `...`, [...]
  | 'number'
  | 'variable' // ?, ?1, :a, @a, $a, #a
  | 'semicolon'
  | 'other';

export interface Token {
  readonly kind: TokenKind;
  readonly start: number;
  readonly end: number;
  /** The missing closing delimiter, if the token is unterminated. */
  readonly missingDelimiter: string | undefined;
}

const SPACE = /[ \t\n\v\f\r]+/y;
const NUMBER = /(?:0x[\da-f][\da-f_]*|[\d_]*(?:\.[\d_]*)?(?:e[+-]?\d[\d_]*)?)[\w$\u0080-\uffff]*/iy;
const VARIABLE = /\?\d*|[:@$#](?:::)*[\w$\u0080-\uffff](?:[\w$\u0080-\uffff]|::)*(?:\([^\s)]*\))?/y;
const OPERATOR = /->>?|\|\||<<|>>|[<>=!]=|<>/y;

/** SQLite treats a byte order mark as a space. */
const BYTE_ORDER_MARK = 0xfeff;
const QUOTE = 0x27;

/** For each ASCII code: 2 if a word can begin with it, 1 if a word can only continue with it, and otherwise 0. */
const WORD_CHARACTER_CLASS: Uint8Array = Uint8Array.from({ length: 128 }, (_, code) => {
  const character = String.fromCharCode(code);
  if (/[A-Za-z_]/.test(character)) return 2;
  return /[\d$]/.test(character) ? 1 : 0;
});

function endOfWord(text: string, from: number): number {
  let end = from;
  for (; end < text.length; end++) {
    const code = text.charCodeAt(end);
    if (code < 128 && WORD_CHARACTER_CLASS[code] === 0) break;
  }
  return end;
}

/** Returns the offset after the closing quote of a token, or -1 if it is unterminated. A doubled quote is part of the token. */
export function endOfQuoted(text: string, from: number, delimiter: string): number {
  for (let position = from; ; position += 2) {
    position = text.indexOf(delimiter, position);
    if (position === -1) return -1;
    if (delimiter === ']' || delimiter === '*/' || text[position + 1] !== delimiter) return position + delimiter.length;
  }
}

function quotedToken(kind: TokenKind, text: string, start: number, from: number, delimiter: string): Token {
  const end = endOfQuoted(text, from, delimiter);
  return { kind, start, end: end === -1 ? text.length : end, missingDelimiter: end === -1 ? delimiter : undefined };
}

/** Returns the token that `pattern` matches at `start`, or else a one-character token of kind `other`. */
function matchToken(kind: TokenKind, text: string, start: number, pattern: RegExp): Token {
  pattern.lastIndex = start;
  if (pattern.test(text)) return { kind, start, end: pattern.lastIndex, missingDelimiter: undefined };
  return { kind: 'other', start, end: start + 1, missingDelimiter: undefined };
}

function lineComment(text: string, start: number): Token {
  const end = text.indexOf('\n', start);
  return { kind: 'comment', start, end: end === -1 ? text.length : end, missingDelimiter: undefined };
}

/** Returns the token at `start`, which must be inside the text. */
export function tokenAt(text: string, start: number): Token {
  const code = text.charCodeAt(start);
  if (code >= 128 || WORD_CHARACTER_CLASS[code] === 2) {
    if (code === BYTE_ORDER_MARK) return { kind: 'space', start, end: start + 1, missingDelimiter: undefined };
    if ((code === 0x78 || code === 0x58) && text.charCodeAt(start + 1) === QUOTE) {
      return quotedToken('string', text, start, start + 2, "'");
    }
    return { kind: 'word', start, end: endOfWord(text, start + 1), missingDelimiter: undefined };
  }
  switch (text[start]) {
    case ' ':
    case '\t':
    case '\n':
    case '\v':
    case '\f':
    case '\r':
      return matchToken('space', text, start, SPACE);
    case ';':
      return { kind: 'semicolon', start, end: start + 1, missingDelimiter: undefined };
    case "'":
      return quotedToken('string', text, start, start + 1, "'");
    case '"':
      return quotedToken('name', text, start, start + 1, '"');
    case '`':
      return quotedToken('name', text, start, start + 1, '`');
    case '[':
      return quotedToken('name', text, start, start + 1, ']');
    case '-':
      return text[start + 1] === '-' ? lineComment(text, start) : matchToken('other', text, start, OPERATOR);
    case '/':
      // If the input ends right after the slash and star, SQLite reads them as two operators, not as a comment.
      if (text[start + 1] !== '*' || start + 2 === text.length) break;
      return quotedToken('comment', text, start, start + 2, '*/');
    case '?':
    case ':':
    case '@':
    case '$':
    case '#':
      return matchToken('variable', text, start, VARIABLE);
    case '|':
    case '<':
    case '>':
    case '=':
    case '!':
      return matchToken('other', text, start, OPERATOR);
    case '.':
      if (isDigit(text.charCodeAt(start + 1))) return matchToken('number', text, start, NUMBER);
      break;
    default:
      if (isDigit(code)) return matchToken('number', text, start, NUMBER);
  }
  return { kind: 'other', start, end: start + 1, missingDelimiter: undefined };
}

function isDigit(code: number): boolean {
  return code >= 0x30 && code <= 0x39;
}

/** Returns the tokens of a text without spaces and comments. */
export function* tokensOf(text: string): Generator<Token> {
  for (let position = 0; position < text.length;) {
    const token = tokenAt(text, position);
    if (token.kind !== 'space' && token.kind !== 'comment') yield token;
    position = token.end;
  }
}
