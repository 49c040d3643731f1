// The billed amounts of agreements, and their part of the cost page.

import { SIGNERS_MAX, TWO_PHASE_MEMBERS_MAX } from '../../protocol/agreement/limits.ts'
import { marginalDollars } from './bill.ts'
import { dollars, table } from './format.ts'
import { sumOf, usageOf } from './usage.ts'

/** The edge stores and deletes the proposal. It writes its offer, the key, the decision and the head. */
const ROWS_WRITTEN = 6

export function agreements(): string {
  const rows = [4, 16, 64, 400].map((members) => {
    // Each member approves and votes twice. A large agreement adds the signers' votes, a final offer and a stored lock.
    const [messages, rows] = members > TWO_PHASE_MEMBERS_MAX ? [SIGNERS_MAX, 3] : [0, 0]
    const decision = usageOf({ messages: 1 + 3 * members + messages, rowsWritten: ROWS_WRITTEN + rows })
    return [`${members}`, dollars(marginalDollars(sumOf([[1_000, decision]])))]
  })
  return `## Agreements

${table(['members', 'a thousand decisions'], rows)}

These are prices × the messages and rows of the protocol, without the object's running time and the stored certificates. An open agreement also keeps one socket.
`
}
