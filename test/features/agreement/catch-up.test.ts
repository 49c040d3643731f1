// Tests which page a member requests from the edge while it downloads a snapshot.

import { expect, it } from 'vitest'
import type { History } from '../../../protocol/features/agreement/history.ts'
import { CatchUp } from '../../../protocol/features/agreement/member/catch-up.ts'
import { type Certificate, EDGE, type Message } from '../../../protocol/features/agreement/types.ts'

const LAST_RECEIVED = 500

/** A newcomer that has the first page of the edge's snapshot, and has just reconnected. */
function beginDownload() {
  const history = { ledger: { nextNumber: 1, epoch: { id: 'first' } } } as History
  const sent: Message[] = []
  const catchUp = new CatchUp(history, (_, message) => void sent.push(message as Message))

  const proposal = { key: 'seat', bytes: new Uint8Array() }
  const decision = { phase: 'commit', number: LAST_RECEIVED, proposal, votes: [] }
  const decisions = [decision as object as Certificate]
  catchUp.snapshots.receive(EDGE, { kind: 'snapshot', number: 1, decisions, isLast: false })
  catchUp.forgetEdgePages()

  return { catchUp, sent }
}

it('continues a snapshot with an edge that has further decisions', () => {
  const { catchUp, sent } = beginDownload()

  catchUp.downloadFromEdge(LAST_RECEIVED + 100)

  expect(sent).toEqual([{ kind: 'sync', number: LAST_RECEIVED + 1, continuesSnapshot: true }])
})

it('starts again if the edge has been restored to a time before the last page', () => {
  const { catchUp, sent } = beginDownload()

  catchUp.downloadFromEdge(LAST_RECEIVED - 100)

  expect(sent).toEqual([{ kind: 'sync', number: 1, continuesSnapshot: false }])
})
