export { Arbiter, type Assignment } from './arbiter.ts';
export { epochText, parseEpoch, type Epoch } from './epoch.ts';
export {
  isApplicationName,
  readLeaseRequest,
  type ApplicationStatus,
  type LeaseAnswer,
  type LeaseRequest,
  type MachineState,
  type MachineStatus,
  type Renewal,
} from './messages.ts';
export { leaseTimes, type LeaseTimes } from './times.ts';
