// Adds agreements and DAGs to `team.sdk`, for the tests that need them.

export { openAgreement } from '../../../client/agreement.ts'
export { openDag, verifyVertex } from '../../../client/features/dag/index.ts'
