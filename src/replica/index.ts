export { ClusterIdentity, newClusterId } from './cluster-identity.ts';
export { Followers } from './followers.ts';
export { Replica, type ReplicaEvent, type ReplicaOptions } from './replica.ts';
