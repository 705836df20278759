/** Quorum arithmetic: the size of a majority, and the highest value that a majority has reached. */

export function majorityOf(count: number): number {
  return Math.floor(count / 2) + 1;
}

/** Returns the highest value that a majority of the voters has reached; 0 without voters. */
export function reachedByMajority(values: readonly number[]): number {
  const majority = majorityOf(values.length);
  let highest = 0;
  // For the few voters of a cluster, counting is faster than sorting.
  for (const value of values) {
    if (value <= highest) continue;
    let count = 0;
    for (const other of values) if (other >= value) count++;
    if (count >= majority) highest = value;
  }
  return highest;
}
