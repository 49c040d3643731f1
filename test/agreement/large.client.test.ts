// Tests an agreement among more than 64 real clients, through an edge in workerd.

import { expect, it, onTestFinished } from 'vitest'
import { type Agreement, openAgreement } from '../../client/agreement/index.ts'
import { hostOf } from '../../client/core/host/feature-registry.ts'
import type { Waypost } from '../../client/index.ts'
import { quorumOf } from '../../protocol/agreement/ledger.ts'
import { connect } from '../support/connect.ts'
import { LocalEdge } from '../support/local-edge.ts'
import { verdictOn } from './signed-history.ts'

const MEMBERS = 66
const SLOWLY = { timeout: 120_000 }
/** The offset of the phase in a signed ballot, and the numeric code for `precommit`. */
const [PHASE_AT, PRECOMMIT] = [36, 3]

/** Makes the client's agreement crash when it tries to sign a precommit. */
function failAtPrecommit(client: Waypost): void {
  const { key } = hostOf(client, 'agreement').self
  const { sign } = key
  key.sign = (context, message) =>
    message[PHASE_AT] === PRECOMMIT ? Promise.reject(new Error('crashed')) : sign(context, message)
}

it('reaches a decision among 66 members, even if an approving member crashes after its first vote and the edge is killed', {
  timeout: 300_000,
}, async () => {
  const edge = await LocalEdge.start({ vars: { AGREEMENT_ROOMS: 'hall' } })
  const clients: Waypost[] = []
  onTestFinished(async () => {
    await Promise.all(clients.map((client) => client.close()))
    await edge.stop()
  })
  while (clients.length < MEMBERS) clients.push(await connect(edge.url, { relayOnly: true }))
  const agreements: Agreement[] = []
  for (const [at, client] of clients.entries())
    agreements.push(
      await openAgreement(await client.join('hall'), { approve: () => at < quorumOf(MEMBERS) }),
    )
  const [founder, crashing] = agreements as [Agreement, Agreement]
  await founder.updateMembers(clients.map(({ id }) => id))
  await expect
    .poll(
      () =>
        agreements.every(({ error, members }) => error === undefined && members.length === MEMBERS),
      SLOWLY,
    )
    .toBe(true)

  // Exactly a quorum of members approves. After one of them crashes, the decision therefore needs
  // the vote of a member that did not approve the proposal but has seen the stored lock.
  failAtPrecommit(clients[1] as Waypost)
  const crashed = new Promise((resolve) =>
    crashing.on('state', (state) => state === 'closed' && resolve(state)),
  )
  const decision = founder.propose('owner', clients[2]?.id, { timeoutMs: SLOWLY.timeout })
  await crashed
  await edge.kill()
  await expect.poll(() => founder.error?.code, SLOWLY).toBe('too-few-peers')
  await edge.up()
  expect(await verdictOn((await decision).proof, founder.id)).toBe('valid')
  await expect
    .poll(() => agreements.filter((each) => each.get('owner')).length, SLOWLY)
    .toBe(MEMBERS - 1)
})
