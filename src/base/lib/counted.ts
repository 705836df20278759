/** Returns a count with its noun, such as `1 row` or `2 rows`. */
export function countWithNoun(count: number, singular: string, plural: string = `${singular}s`): string {
  return `${count} ${count === 1 ? singular : plural}`;
}
