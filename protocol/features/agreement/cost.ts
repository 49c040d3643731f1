// Estimates what an agreement costs to store, so that the edge can charge it to an allowance.
//
// An agreement is a log of decisions, each of which sets a key to a value. A member proposes a
// decision, and the members vote on it. The proposal is charged for the whole decision up front, so
// the votes that follow never have to draw on the allowance.

import { tryDecode } from '../../core/base/formats/basic-codecs.ts'
import { SIZES } from '../../core/crypto/suite.ts'
import type { Cost } from '../../core/edge/allowance/account.ts'
import { MESSAGE } from './crypto/wire.ts'
import type { Epoch } from './epoch.ts'
import { certificateBytes } from './history.ts'
import { isFeatureKey } from './keys.ts'
import type { Certificate, Message } from './types.ts'

/**
 * Charged when the first peer connects. It covers the fixed records of a new agreement, such as the
 * edge's signing key and an entry in the backup catalog.
 */
export const NEW_AGREEMENT_COST = { rows: 8, bytes: 24_576 }

/** Charged when a peer then sends the *founding* proposal, which creates the agreement. */
export function costOfFounding(frameBytes: number): Cost {
  return { rows: 1, bytes: frameBytes }
}

/**
 * The database rows that one decision may write. This includes the rows that are stored during the
 * vote and deleted after it.
 */
const DECISION_ROWS = 16
/** A decision in a snapshot has no vote at the edge, and so writes fewer. */
const SNAPSHOT_DECISION_ROWS = 7
/** A decided value is stored twice: in the log, and as the current value of its key. */
const COPIES_OF_VALUE = 2

/**
 * Returns the cost of a message, or undefined if it causes no extra writes. `epoch` describes the
 * current members, and how many of their votes a decision needs.
 */
export function costOfMessage(
  message: Message,
  frameBytes: number,
  epoch: Epoch,
): Cost | undefined {
  const storedBytes = COPIES_OF_VALUE * frameBytes

  if (message.kind === 'proposal') {
    const votesBytes = epoch.quorum * SIZES.signature
    return { rows: DECISION_ROWS, bytes: storedBytes + votesBytes }
  }

  // A member uploads a decision that was made without the edge. The frame includes the votes.
  if (message.kind === 'certificate' && message.phase === 'commit') {
    return { rows: DECISION_ROWS, bytes: storedBytes }
  }

  return undefined
}

/**
 * Returns true for a frame that a client sends without its user asking: a DAG's batch, or a
 * decision that the edge has missed. Other members can cause any number of those, so they have an
 * allowance of their own. When that is used up, the validators go on without the edge.
 */
export function isConsensusWrite(frame: Uint8Array): boolean {
  const message = tryDecode(MESSAGE, frame)
  return message?.kind === 'proposal'
    ? isFeatureKey(message.proposal.key)
    : message?.kind === 'certificate' || message?.kind === 'snapshot'
}

/** Charged with a snapshot's last page, because nothing is stored before that. */
export function costOfSnapshot(decisions: readonly Certificate[]): Cost {
  const bytes = decisions.reduce((sum, each) => sum + certificateBytes(each), 0)
  return { rows: SNAPSHOT_DECISION_ROWS * decisions.length, bytes: COPIES_OF_VALUE * bytes }
}
