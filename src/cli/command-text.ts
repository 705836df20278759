/** Formats commands for users to copy. */

/** Returns a command line for a shell, with quotes where they are needed. */
export function commandText(words: readonly string[]): string {
  const quoted = words.map(word =>
    /^[\w@%+=:,./\\-]+$/.test(word) ? word : `"${word.replaceAll(/["$`\\]/g, '\\$&')}"`,
  );
  return ['dqlite-node', ...quoted].join(' ');
}

/** Returns the arguments with the value of one option replaced. */
export function withOptionValue(args: readonly string[], option: string, value: string): string[] {
  return args.map((word, position) => {
    if (word.startsWith(`${option}=`)) return `${option}=${value}`;
    return args[position - 1] === option ? value : word;
  });
}
