// Adds agreements to `team.sdk`, for the tests that need them.

export { openAgreement, verifyDecision } from '../../../client/agreement.ts'
