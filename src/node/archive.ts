/** Connects the archiver to the other parts of this node. */

import { Archiver } from '../recovery/archive/index.ts';
import type { ArchivedNode, ArchiveOptions, MemberArchiveInfo } from '../recovery/archive/index.ts';
import { reportOf, surveyCluster, type NodeReport } from '../client/cluster/index.ts';
import type { Replica } from '../core/replica/index.ts';
import { openNodeArchive } from './archive-store.ts';
import type { NodeParts } from './directory/open-directory.ts';
import { restoredFrom } from '../recovery/directory/restored-identity.ts';

const DEFAULT_RETENTION_DAYS = 30;

/** Starts the archiver, which calls `report` only after this resolves. Rejects with DqliteError CONFIGURATION for an invalid location. */
export async function startArchiver(
  options: ArchiveOptions,
  parts: NodeParts,
  replica: Replica,
  report: () => NodeReport,
): Promise<Archiver> {
  const { host, logger, encryption } = parts;
  const archiver = new Archiver({
    ...{ clock: host.clock, random: host.random, threads: host.threads, logger },
    freeBytes: host.files.freeBytes?.bind(host.files, parts.options.directory),
    objects: await openNodeArchive(host, options, parts.options),
    days: options.days ?? DEFAULT_RETENTION_DAYS,
    secrets: () => encryption.archiveSecrets,
    node: asArchivedNode(parts, replica, report),
  });
  replica.whenApplied(index => archiver.onApplied(index));
  replica.firstIndexForArchive = () => archiver.firstNeededIndex;
  replica.pollArchive = index => archiver.pollEntry(index);
  replica.identity.mayCreateId = () => archiver.hasQueriedMembers;
  encryption.onRenewed = () => archiver.secretsChanged();
  archiver.start();
  return archiver;
}

function asArchivedNode(parts: NodeParts, replica: Replica, report: () => NodeReport): ArchivedNode {
  const { raft, log, engine, idFile } = parts;
  const { identity } = replica;
  return {
    ...{ id: raft.id, log },
    get restoredFrom() {
      return restoredFrom(idFile);
    },
    get clusterId() {
      return identity.id;
    },
    get provisionalId() {
      return identity.provisionalId;
    },
    get term() {
      return raft.term;
    },
    get leaderId() {
      return raft.leader?.id;
    },
    get isLeading() {
      return engine.isLeading;
    },
    get canDelegateVerification() {
      return engine.isLeading && !raft.isOnlyVoter;
    },
    get addresses() {
      return raft.committedConfiguration.servers.map(({ address }) => address);
    },
    get appliedIndex() {
      return replica.appliedIndex;
    },
    get erasedIndex() {
      return engine.permissions.erasures.lastIndex;
    },
    saveProvisionalId: id => identity.saveProvisionalId(id),
    confirmLeadership: () => new Promise(resolve => replica.confirmLeadership(resolve)),
    queryMembers: () => queryMemberArchives(parts, report()),
    termAt: index => raft.log.termAt(index),
    requestSnapshot: index => replica.requestSnapshot(index),
    pinDatabases: () => pinSnapshot(parts, replica),
  };
}

function pinSnapshot({ engine }: NodeParts, { appliedIndex }: Replica): ReturnType<ArchivedNode['pinDatabases']> {
  if (engine.splitTransactions.size > 0 || appliedIndex === 0) return undefined;
  const content = engine.snapshot();
  let isReleased = false;
  return {
    index: appliedIndex,
    pieces: () => content.pieces(),
    release: () => {
      if (!isReleased) content.release();
      isReleased = true;
    },
  };
}

async function queryMemberArchives({ encryption }: NodeParts, localReport: NodeReport): Promise<MemberArchiveInfo[]> {
  const answers = await surveyCluster(encryption.host, [], localReport);
  return localReport.members.map(({ id, address, role }) => {
    const report = reportOf(answers, { id });
    const surveyed = answers.find(answer => answer.address === address);
    const isCNode = surveyed !== undefined && surveyed.error === undefined && surveyed.report === undefined;
    const { archive, cluster } = report ?? {};
    return {
      ...{ id, address, clusterId: cluster, restoredFrom: archive?.restoredFrom },
      hasResponded: report !== undefined || isCNode,
      canArchive: role !== 'spare' && archive !== undefined && archive.problem === undefined,
      days: archive?.days,
      provisionalId: cluster === undefined ? archive?.cluster : undefined,
    };
  });
}
