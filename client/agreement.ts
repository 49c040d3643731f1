// The entry point of `waypost/agreement`.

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
} from './features/agreement/index.ts'
export { openAgreement, verifyDecision } from './features/agreement/index.ts'
