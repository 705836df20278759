/** The change feed: turns the committed versions of a database into row changes (design rules, "The change feed"). */

export { DatabaseWatch, type DatabaseWatchSink } from './database-watch.ts';
export { memoize, slicesOfValue, type FeedEvent, type FeedValue, type TableChanges } from './events.ts';
export { ChangeFeeds } from './feeds.ts';
export type { FeedNode, FeedRequest, FeedSink } from './interfaces.ts';
export type { FeedSubscription } from './subscription.ts';
export { LargeValue, type DiffTable, type FieldValue } from '../row-diff/index.ts';
export { partsOf } from './parts.ts';
export { MAX_REPLAYS, type ArchivedPart, type FeedReplayTask, type ReplayBatch, type ReplayEnd } from './replay.ts';
export { TableFilter } from './table-filter.ts';
