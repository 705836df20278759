/** How an interface refers to the options of undo. These are plain values, so that they can be sent to another thread. */

/** An option whose other value would let an undo change more rows, or commit at all. */
export type HelpfulOption = 'merge' | 'trustKeys' | 'allOrNothing' | 'force';

export interface UndoWording {
  /** A noun phrase, with its article. */
  readonly missing: string;
  /** The subject of a sentence. Undefined if the interface does not have the option. */
  readonly force: string | undefined;
  /** The remaining phrases are instructions, such as "use --merge". */
  readonly merge: string;
  readonly trustKeys: string;
  /** Turns `allOrNothing` off for a revert, where it is the default. */
  readonly skipConflicts: string;
  /** Turns it off for `missing`. */
  readonly allowSkipping: string;
  /** Always ends its message, so it may end with a command. */
  readonly skipConfirmation: string;
  /** The arguments with which suggested commands reach the cluster and its archive. Default: the addresses of the servers. */
  readonly connectionArguments?: readonly string[];
  readonly archiveArguments?: readonly string[];
}
