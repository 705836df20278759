export { LeaseArbiter, type LeaseAssignment } from './arbiter.ts';
export { formatEpoch, isApplicationName, parseEpoch, type Epoch } from '../../base/lib/epoch.ts';
export {
  readLeaseRequest,
  truncateTexts,
  type ApplicationStatus,
  type Concern,
  type LeaseResponse,
  type LeaseRequest,
  type MachineSetup,
  MAX_VARIABLES,
  type MachineState,
  type MachineStatus,
  type LeaseRenewal,
} from './messages.ts';
export { leaseTimeouts, type LeaseTimeouts } from './times.ts';
