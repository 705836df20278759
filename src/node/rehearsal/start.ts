/** Rehearses a start: repeats its checks of files and credentials, without changing anything (design rules, "Health"). */

import { C_LOCK_NAME, ignoreMissingFile, LOCK_NAME, watchS3Credentials } from '../../base/host/index.ts';
import type { MonitoredTask, BackgroundTasks } from '../../base/host/index.ts';
import { messageOf } from '../../base/lib/errors.ts';
import { parseFileName } from '../../core/disk-format/index.ts';
import { isLogFile, isWrittenInPlace, UNFINISHED_FILE } from '../../core/log/index.ts';
import { ID_FILE } from '../../core/replica/id-file.ts';
import { INFO_FILE, readInfoYaml } from '../directory/info-file.ts';
import { checkRestoreFinished, type NodeParts } from '../directory/open-directory.ts';
import { archiveOf } from '../options.ts';
import { configuredWitness, isBucket, witnessStoreOptions } from '../witness.ts';
import { startTask } from './start-task.ts';

/** A restart is the remedy, so this must not block one. */
const THREADS_TASK: MonitoredTask = {
  kind: 'program-missing',
  severity: 'problem',
  failure: 'this node must be restarted, because it cannot start the threads that archiving and long statements need',
};

export function rehearseStart(tasks: BackgroundTasks, parts: NodeParts): void {
  const { options, host, encryption } = parts;
  tasks.repeat(startTask('its data directory'), () => checkDirectory(parts));
  if (encryption.isOn) {
    const logMessage = 'the secret file has changed, but cannot be used';
    tasks.repeat({ ...startTask('its secret file'), logMessage }, () => encryption.reloadSecret());
  }
  const checkThreads = host.threads.watchPrerequisites?.();
  if (checkThreads !== undefined) tasks.repeat(THREADS_TASK, checkThreads);
  const archive = archiveOf(options);
  const checkKeys = archive && isBucket(archive.to) && watchS3Credentials(archive.to, archive);
  if (checkKeys) tasks.repeat(startTask("its archive's credentials"), checkKeys);
  const witness = configuredWitness(options);
  if (witness !== undefined && isBucket(witness)) {
    const failure = "fix its witness's credentials, or this node cannot take over after a restart";
    // Invalid witness settings do not prevent a start, so they must fail inside the task.
    tasks.repeat({ ...startTask(witness), failure }, () =>
      watchS3Credentials(witness, witnessStoreOptions(options, witness))?.(),
    );
  }
}

/** Returns how a start uses a file of the data directory, or undefined if it ignores the file. */
function useAtStart(name: string): 'read' | 'write' | 'remove' | undefined {
  if (parseFileName(name)?.kind === 'temporary') return 'remove';
  if (name === C_LOCK_NAME || name === LOCK_NAME || isWrittenInPlace(name)) return 'write';
  return isLogFile(name) || [ID_FILE, INFO_FILE, UNFINISHED_FILE].includes(name) ? 'read' : undefined;
}

/** Missing and changed files of the log are left to `FileMonitor`, which also repairs them. */
async function checkDirectory({ options, host: { files } }: NodeParts): Promise<void> {
  const { directory } = options;
  await files.checkAccess?.(directory, 'create');
  const stamps = await files.stamps?.(directory, name => useAtStart(name) !== undefined);
  const names = [...(stamps?.keys() ?? [])];
  for (const name of names) {
    const [path, use] = [files.join(directory, name), useAtStart(name)!];
    // The node may have renamed or removed the file since the listing.
    if (use !== 'remove') await files.checkAccess?.(path, use).catch(ignoreMissingFile);
    else if ((await files.kindOf?.(path)) === 'directory')
      throw new Error(`${path} is a directory, but its name is reserved for temporary files`);
  }
  if (names.includes(INFO_FILE)) await readInfoYaml(files, options);
  try {
    checkRestoreFinished(directory, names);
  } catch (error) {
    // Drop the start's hint, which is to delete the directory.
    throw new Error(`${messageOf(error)}, according to the stray file ${UNFINISHED_FILE}`, { cause: error });
  }
}
