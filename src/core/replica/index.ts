export { CLUSTER_KEY, ClusterIdentity, newClusterId } from './cluster-identity.ts';
export { checkNotExcluded, clearExcluded, ExcludedPeers, markExcluded } from './exclusion.ts';
export { nextRecovery, readRecovery, writeRecovery } from './exclusion.ts';
export { FollowerMonitor } from './followers.ts';
export { readBinding } from './witness/notes.ts';
export { describeWitness, detachWitness, witnessLocationOf } from './witness/recovery-plan.ts';
export { retireWitness } from './witness/retire.ts';
export type { WitnessState } from './witness/state.ts';
export { Replica, type ReplicaEvent, type ReplicaOptions } from './replica.ts';
