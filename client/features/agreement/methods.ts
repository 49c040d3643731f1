// Builds the properties and methods of the handle that `openAgreement` returns. api.ts documents
// them. The methods check their arguments, and leave the proposing to proposals.ts.
//
// An *agreement* is a numbered log of decisions, each of which sets a key to a value. Its
// *validators* are the members who vote, and each of them votes from only one of its devices.

import {
  type CallOptions,
  checkOptions,
  type FeatureHandle,
  type FeatureHost,
  type Handle,
} from '../../host/index.ts'
import type { Agreement, AgreementEvents, Decision } from './api.ts'
import { checkProposal } from './keys.ts'
import type { RunningMember } from './member.ts'
import { checkMembership, resolveMembership } from './members.ts'
import type { ProposalContent, Proposals } from './proposals.ts'
import type { Scope } from './scope.ts'

/** What an agreement adds to the members that every handle has. */
export type AgreementMethods = Omit<Agreement, keyof Handle>

/** What all handles of one agreement share. */
interface SharedParts {
  /** The room or network that the agreement belongs to. */
  readonly scope: Scope
  /** Runs this client's part in the agreement. */
  readonly localMember: RunningMember
  readonly proposals: Proposals
  readonly newestDecisions: ReadonlyMap<string, Decision>
  missingValidators(): readonly string[]
}

/** React compares arrays by identity. */
const NOBODY: readonly never[] = []

/** Returns one handle's view of the shared methods, which exist only once it is ready. */
export function createMethods(
  handle: FeatureHandle<AgreementEvents, { readonly methods: AgreementMethods }>,
): AgreementMethods {
  return {
    get id() {
      return handle.instance?.methods.id
    },
    get members() {
      return handle.instance?.methods.members ?? NOBODY
    },
    get validators() {
      return handle.instance?.methods.validators ?? NOBODY
    },
    get isFragile() {
      return handle.instance?.methods.isFragile ?? false
    },
    get missing() {
      return handle.instance?.methods.missing ?? NOBODY
    },
    get canVote() {
      return handle.instance?.methods.canVote ?? false
    },
    async propose(key, value, options) {
      const proposed = handle.preserve(value, 'value')
      return handle.call('propose', options, ({ methods }, guarded) =>
        methods.propose(key, proposed, guarded),
      )
    },
    async updateMembers(members, options) {
      const proposed = handle.preserve(members, 'members')
      return handle.call('updateMembers', options, ({ methods }, guarded) =>
        methods.updateMembers(proposed, guarded),
      )
    },
    moveVoteHere: (options) =>
      handle.call('moveVoteHere', options, ({ methods }, guarded) => methods.moveVoteHere(guarded)),
    get: (key) => handle.instance?.methods.get(key),
  }
}

export function createSharedMethods(host: FeatureHost, parts: SharedParts): AgreementMethods {
  const { localMember, newestDecisions, missingValidators } = parts
  const { ledger } = localMember
  const { propose, updateMembers, moveVoteHere } = createProposingMethods(host, parts)

  // An agreement that covers a whole network is founded by the edge, which lists itself as a member
  // until there are real ones. The application should not see that placeholder.
  const withoutEdge = (peers: readonly string[]) =>
    peers.filter((peer) => !ledger.isNetworkWide || peer !== ledger.edgeId)

  return {
    id: ledger.founding.id,
    get members() {
      return withoutEdge(ledger.epoch.members)
    },
    get validators() {
      return withoutEdge(ledger.epoch.validators)
    },
    get isFragile() {
      const voters = withoutEdge(ledger.epoch.validators).filter((peer) => !ledger.isBanned(peer))
      return voters.length > 0 && voters.length <= ledger.epoch.quorum
    },
    get missing() {
      return missingValidators()
    },
    get canVote() {
      return localMember.canVote
    },
    get: (key) => newestDecisions.get(key),
    propose,
    updateMembers,
    moveVoteHere,
  }
}

function createProposingMethods(
  host: FeatureHost,
  { scope, localMember, proposals }: SharedParts,
): Pick<Agreement, 'propose' | 'updateMembers' | 'moveVoteHere'> {
  const { ledger } = localMember

  const submit = (methodName: string, content: ProposalContent, callOptions: CallOptions = {}) => {
    checkOptions(methodName, callOptions, ['timeoutMs', 'signal'])
    scope.assertMaySend()
    return proposals.propose(content, callOptions)
  }

  return {
    propose: async (key, value, callOptions) => {
      checkProposal(key, value)
      return submit('propose', { key, value }, callOptions)
    },
    updateMembers: async (members, updateOptions = {}) => {
      checkOptions('updateMembers', updateOptions, ['validators', 'timeoutMs', 'signal'])
      const { validators, ...callOptions } = updateOptions
      checkMembership('updateMembers', { members, validators })

      // A proposal records the newest decision that its proposer had seen. We read that number
      // before the asynchronous lookups, so that if another member list is decided meanwhile, ours
      // is refused as a conflict instead of overwriting it.
      const seen = ledger.lastNumber
      const resolved = await resolveMembership(
        host,
        { members, validators },
        scope.endpoints(),
        ledger,
      )
      const content = {
        key: 'members',
        value: resolved.members,
        seen,
        validators: resolved.validators,
        devices: resolved.devices,
      }

      return submit('updateMembers', content, callOptions) as Promise<Decision<string[]>>
    },
    moveVoteHere: async (callOptions) => {
      const { id, connectionId } = host.self

      // The key `device/<member>` names the device from which that member votes.
      if (!localMember.canVote) {
        await submit('moveVoteHere', { key: `device/${id}`, value: connectionId }, callOptions)
      }
    },
  }
}
