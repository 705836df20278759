export { Arbiter, type Assignment } from './arbiter.ts';
export { epochText, isApplicationName, parseEpoch, type Epoch } from '../../base/lib/epoch.ts';
export {
  readLeaseRequest,
  truncateTexts,
  type ApplicationStatus,
  type Concern,
  type LeaseAnswer,
  type LeaseRequest,
  type MachineSetup,
  MAX_VARIABLES,
  type MachineState,
  type MachineStatus,
  type Renewal,
} from './messages.ts';
export { leaseTimes, type LeaseTimes } from './times.ts';
