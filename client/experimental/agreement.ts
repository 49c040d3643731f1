// The entry point of `waypost/experimental/agreement`.

export type {
  Agreement,
  AgreementEvents,
  AgreementOptions,
  Decision,
  MemberList,
  OpenProposal,
  Proposal,
  ReadyAgreement,
  UpdateMembersOptions,
  VerifiedDecision,
} from './agreement/index.ts'
export { openAgreement, verifyDecision } from './agreement/index.ts'
