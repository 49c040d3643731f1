// Two peers with different implementations connect, exchange messages and change keys. Like
// differential.ts, which uses it, this runs on every host.

import { utf8 } from '../../../protocol/core/base/bytes.ts'
import type { Suite } from '../../../protocol/core/crypto/suite.ts'
import type { Session } from '../../../protocol/core/session/handshake/session.ts'
import { KeyUpdater } from '../../../protocol/core/session/records/key-update.ts'
import { RecordLayer } from '../../../protocol/core/session/records/record-layer.ts'
import { DTLS, dial, identityNo, listen, meet, NOW } from '../session/handshake/peer-pair.ts'
import type { Findings } from './findings.ts'

/** Connects two peers, with `one` as the initiator. */
async function runHandshake(one: Suite, other: Suite) {
  const [alice, bob] = [await identityNo(one, 1), await identityNo(other, 2)]
  const initiator = await dial(one, alice, bob, { binding: DTLS })
  const responder = await listen(other, bob, { binding: DTLS })

  return { alice, bob, ...(await meet(initiator, responder)) }
}

export async function compareMeetings(one: Suite, other: Suite, findings: Findings): Promise<void> {
  const { alice, bob, alices, bobs } = await runHandshake(one, other)
  findings.same('the initiator learns the responder’s id', alices.peer, bob.id)
  findings.same('the responder learns the initiator’s id', bobs.peer, alice.id)
  compareSessions('a handshake', alices, bobs, findings)
  await exchangeRecords(one, other, alices, bobs, findings)
}

function compareSessions(of: string, alices: Session, bobs: Session, findings: Findings): void {
  findings.same(`${of} gives matching keys for the initiator’s records`, alices.send, bobs.receive)
  findings.same(`${of} gives matching keys for the responder’s records`, alices.receive, bobs.send)
  findings.same(`${of} gives both peers the same root secret`, alices.root, bobs.root)
  findings.same(`${of} gives both peers the same path secret`, alices.paths, bobs.paths)
  findings.same(`${of} gives both peers the same link id`, alices.id, bobs.id)
}

const CONTROL = { path: 0, index: 0, ordered: true } as const

/**
 * Sends a record in each direction, updates the keys, and sends again. This consumes the sessions'
 * secrets.
 */
async function exchangeRecords(
  one: Suite,
  other: Suite,
  alices: Session,
  bobs: Session,
  findings: Findings,
) {
  const [alice, bob] = [new RecordLayer(one, alices), new RecordLayer(other, bobs)]
  const [offering, answering] = [
    new KeyUpdater(one, alice, alices, NOW),
    new KeyUpdater(other, bob, bobs, NOW),
  ]
  const transfer = async (
    from: RecordLayer,
    to: RecordLayer,
    what: string,
    type: 'data' | 'rekeyDone',
  ) => {
    const record = await from.seal(CONTROL, type, utf8(what), NOW)
    const opened = await to.open(CONTROL, record, NOW)
    findings.same(
      `"${what}" is received`,
      opened.kind === 'opened' ? opened.body : undefined,
      utf8(what),
    )

    return record
  }

  await transfer(alice, bob, 'hello', 'data')
  const early = await transfer(bob, alice, 'hello to you', 'data')
  const again = await alice.open(CONTROL, early, NOW)
  findings.holds('a replayed record is dropped', again.kind === 'drop')

  const offer = await offering.offer()
  const answer = offer && (await answering.receive('rekeyOffer', offer, NOW))
  if (answer?.kind !== 'send') {
    return findings.holds('the key update offer is accepted', false)
  }

  const done = await offering.receive('rekeyAnswer', answer.body, NOW)
  findings.holds('the key update completes', done.kind === 'send')
  await transfer(alice, bob, '', 'rekeyDone')

  const fresh = await transfer(bob, alice, 'under fresh keys', 'data')
  findings.holds(
    'the new keys are in use',
    early[1] !== fresh[1] && alice.usesNewestKeys && bob.usesNewestKeys,
  )

  for (const end of [alice, bob, offering, answering]) {
    end.close()
  }
}
