// Compares a document's roster, edits and live frames with golden bytes from a fixed random seed.
// If a value here changes, the protocol has changed, and protocol/documents/README.md and
// proofs/documents.pv must change with it.

import { expect, it } from 'vitest'
import { utf8 } from '../../protocol/core/base/bytes.ts'
import { type EpochKeys, memberRecord } from '../../protocol/documents/crypto/keys.ts'
import { blobBody, encodeLogEntry, LOG_START } from '../../protocol/documents/entry.ts'
import type { RosterSlot } from '../../protocol/documents/roster.ts'
import { SEALING_KEY_CONTEXT } from '../../protocol/users/directory.ts'
import { digest } from '../core/crypto/golden.ts'
import { Members } from './members.ts'

const members = new Members('golden document')
const ada = await members.create()
const bob = await members.admit(ada, 'write')
await members.publish(await ada.addMember(bob.slot as RosterSlot, 'read', 0))
const successor = await members.open({ former: [bob.self] })
await members.publish(await successor.takeOver())
await members.publish(await ada.remove(undefined, 0))

const keys = ada.keys as EpochKeys
const update = utf8('an update')
const checkpoint = await keys.seal('checkpoint', update)
const name = { hash: await members.suite.hash.sha256(checkpoint), length: checkpoint.length }
const contents = {
  edit: encodeLogEntry(await ada.sign('edit', await keys.seal('edit', update))),
  checkpoint,
  checkpointEntry: encodeLogEntry(await ada.sign('checkpoint', blobBody(name, LOG_START))),
  liveForWriters: await keys.sealLive(update, false),
  liveForReaders: await keys.sealLive(update, true),
}
await members.publish(await successor.leave())
const { self: newcomer } = await members.open()
const record = await memberRecord(members.suite, newcomer)
const signature = await newcomer.key.sign(SEALING_KEY_CONTEXT, record.sealingKey)
await members.publish(await ada.addMember({ ...record, signature }, 'read', 0))

it('matches the golden bytes of the roster', () => {
  expect(
    ada.roster.entries.map((entry) => `${entry.kind} ${digest(encodeLogEntry(entry))}`),
  ).toMatchInlineSnapshot(`
    [
      "create 6618 00d931fca5cedc8e14783086cb95b01563683a14794e63216e32e12f68b29562 0ced62fd643559234faa255d3bd269ae..320c1c1a5bb04511",
      "invite 6622 a9522e7a6171a050496008e05b2f949173f86b0270a5027d59028e6742de9331 0ced579bdd9048d5f1dc2a891b62cad7..9d4b1830cb473f90",
      "join 9926 e07d634ae53d263fd06fd7d202251495ee3047bd038fa36996038aae1b19350f 0ced85e8ca0dd7fcfbcaf5b75d48ca7b..000003080d131b23",
      "add 6618 4d2676b3ec9c4f02b0c504337a71350b95476a071e1bb6a4e8185233046c1fac 0ced07a08580912d501a3bfcf9c96770..3824aed9cf4bf631",
      "replace 9926 aa1edb1337690734cb83c93f5e83b9cbe7531118d8c20aca88a1968613289c12 0ced0df11285a9674d34de01f3069177..0000050b10171e27",
      "remove 5849 3f23fcbb68af92b333d093fa82f267100b3112430b83ac5076468bcbdb097333 0cedf38253ffa4a6862e29b9ac5bfed9..b22f4b9c37e8a610",
      "leave 3353 448881fa35b261e0d940de6dc1106512ffbbd09818920b71d0cec5206a5991b7 0ced28305d0e2baa006193712aac68fe..4ce6631495301293",
      "add 11127 05c10ccf70eaedf35181ba8213d5e5fab9ef2f428cac668a51323baa6e8da50e 0ced0cfa3cef9dd5e0c68d90d3a674c8..0000090e14181f24",
    ]
  `)
})

it('matches the golden bytes of the content', () => {
  expect(
    Object.entries(contents).map(([what, bytes]) => `${what} ${digest(bytes)}`),
  ).toMatchInlineSnapshot(`
    [
      "edit 3390 6a8dbbd4711663301afbf70f660652faf97c883f4ac3458d6ec8e5fb6c694b2c 0ced248b39c7b47ebdd3bdba44be9c86..f7283b5e5b05b27d",
      "checkpoint 37 3cc3b8dd3ebe95a96a6aa7f19df095d1d20ef710d570583c47d1a4308d7fa423 6581b7fc03594406a3374b2a92fac66b..4ae2ca16a371b901",
      "checkpointEntry 3425 a213d35ca2af78cb88e21d0e2938d56c1b62026f24d6063569e848fd363c9f05 0cedf53dc17e09a2c4dc821ded057633..0000000000000000",
      "liveForWriters 54 6a7d1ccf50c1ff8056d0c82415a9292f0ceb70770dc7758ac68918fc49439fbe 004c9c9db2d43404e5880546a8ecce17..95d98448143c3b58",
      "liveForReaders 118 5e92f1b3aba8c773dae1a2a7d54ababce55ea0a4ab1a6c76844a68ae635cd7a1 401185b38ba06f95e03512225585968c..f79d5260d5441f2a",
    ]
  `)
})
