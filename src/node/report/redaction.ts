/** Hides the free text in a report from clients that may not read all databases, because any of it can name one. */

import type { Permissions } from '../../core/engine/index.ts';
import type { ApplicationStatus } from '../../protocol/lease/index.ts';
import type { ArchiveVerification, NodeReport } from '../../protocol/report.ts';

export const HIDDEN_DETAILS = 'the details require the permission to read all databases';

export const mayReadDetails = (permissions: Permissions, user: string): boolean =>
  permissions.refusal(user, '', 'read') === undefined;

const hide = (text: string | undefined): string | undefined => text && HIDDEN_DETAILS;

/** Keeps the kind and severity of each problem, so that all clients agree on the cluster's health. */
export function redactReport(report: NodeReport): NodeReport {
  const { archive, erasure, pageDamage, findings, applications } = report;
  return {
    ...report,
    archive: archive && {
      ...archive,
      problem: hide(archive.problem),
      upkeepProblem: hide(archive.upkeepProblem),
      proof: archive.proof && redactVerification(archive.proof),
    },
    erasure: erasure && { ...erasure, waitsFor: hide(erasure.waitsFor), setAside: [] },
    pageDamage: hide(pageDamage),
    findings: findings?.map(finding => ({ ...finding, message: `${finding.kind} (${HIDDEN_DETAILS})` })),
    applications: applications?.map(redactApplication),
  };
}

export function redactVerification(verification: ArchiveVerification): ArchiveVerification {
  return { ...verification, defect: hide(verification.defect) };
}

export function redactApplication(application: ApplicationStatus): ApplicationStatus {
  return {
    ...application,
    machines: application.machines.map(machine => ({
      ...machine,
      failure: hide(machine.failure),
      setup: machine.setup && { ...machine.setup, variables: undefined },
      concerns: machine.concerns?.map(concern => ({ ...concern, message: HIDDEN_DETAILS })),
    })),
  };
}
