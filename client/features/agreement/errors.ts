// The errors with which an agreement rejects a proposal, or reports a problem.

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import type { Objection } from '../../../protocol/features/agreement/ledger.ts'
import type { AnswerCounts } from '../../../protocol/features/agreement/member/answers.ts'
import type { OpenHandle } from '../../host/index.ts'
import type { AgreementEvents } from './api.ts'

/** How many peers an error message lists by their ids. */
const NAMED_PEERS_MAX = 3

/** Emits `problem` on one caller's handle, or logs it if that has no listener. */
export function reportProblem(handle: OpenHandle<AgreementEvents>, error: WaypostError): void {
  if (handle.listeners.has('problem')) {
    handle.resource.emit('problem', error)
  } else {
    // biome-ignore lint/suspicious/noConsole: the developer has no other way to see this problem
    console.warn(`Waypost: ${error.message}. ${error.hint}`)
  }
}

/** Explains why the agreement's rules do not allow a proposal for this key. */
export function objectionError(objection: Objection, key: string): Error {
  const notAllowed = (problem: string, hint: string) =>
    new WaypostError('not-allowed', problem, { hint })

  if (objection === 'invalid') {
    return new TypeError(
      `propose: invalid value for '${key}'; \`owner\` takes a peer id or null, \`ban/…\` takes true or false, and \`role/<peer id>\` takes a short string or null`,
    )
  }

  if (objection === 'not-a-validator') {
    return notAllowed(
      'only members that vote may propose',
      'Ask a validator to call `updateMembers`. Members that are not validators can append to a DAG.',
    )
  }

  if (objection === 'restricted') {
    return notAllowed(
      `this peer may not propose '${key}'`,
      'In a room, only the owner and moderators may propose this key. In a network, only the edge proposes the members.',
    )
  }

  return new WaypostError('declined', `another proposal for '${key}' won`, {
    hint: 'Read the winning value with `get`, and propose again if necessary.',
  })
}

/** Too many members have refused our proposal. The error's `tally` shows how they answered. */
export function rejectedError(key: string, tally: AnswerCounts): WaypostError {
  const validatorCount = tally.yes.length + tally.no.length + tally.missing.length
  const count = `${tally.no.length} of ${validatorCount} members`
  const problem = `the proposal for '${key}' was rejected by ${count}`

  return Object.assign(new WaypostError('rejected', problem, { hint: 'See `tally`.' }), { tally })
}

export function voteTimeoutError(key: string, tally: AnswerCounts): WaypostError {
  const unanswered =
    tally.missing.length > 0 ? `, with no answer from ${formatPeers(tally.missing)}` : ''
  const problem = `the vote on '${key}' did not finish in time${unanswered}`
  const hint = 'The proposal may still become final. `tally` shows who has answered.'

  return Object.assign(new WaypostError('timeout', problem, { hint }), { tally })
}

/** Too few validators are present for a quorum. `self` is our own peer id. */
export function haltedError(missing: readonly string[], self: string): WaypostError {
  const reason =
    missing.length > 0
      ? `these members are missing: ${formatPeers(missing)}`
      : 'it has no members yet'
  const hint = missing.includes(self)
    ? "This member's vote is on another device. Open the agreement there, or call `moveVoteHere()` while enough others are online."
    : 'Voting resumes when more than two thirds of the validators are back.'

  return new WaypostError('too-few-peers', `the agreement has halted, because ${reason}`, { hint })
}

export function fullError(): WaypostError {
  const problem = 'the edge has reached its storage limit for this agreement'
  return new WaypostError('too-large', problem, {
    hint: 'Continue in the agreement of a new room. Until then, the validators decide over their own links.',
  })
}

export function fragileError(): WaypostError {
  return new WaypostError('too-few-peers', 'the agreement cannot survive the loss of one voter', {
    hint: 'One lost device would halt it for good. Call `updateMembers` to name at least four validators, and to remove banned ones.',
  })
}

export function conflictingOffersError(number: number): WaypostError {
  return new WaypostError('unverified', `the edge signed two offers for decision ${number}`, {
    hint: 'Decisions are still safe. Report this to the operator of the edge.',
  })
}

/** Lists the first few peers for an error message. */
function formatPeers(peers: readonly string[]): string {
  const named = peers.slice(0, NAMED_PEERS_MAX).join(', ')
  const others = peers.length - NAMED_PEERS_MAX

  return others > 0 ? `${named} and ${others} more` : named
}
