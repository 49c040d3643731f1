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
      "create 6616 a2ccfb92926928f7c78c743091f486cf289c98c8055e722248ab6f038fe5d9ed 0ced62fd643559234faa255d3bd269ae..320c1c1a5bb04511",
      "invite 7788 9d95e2a271044fdad114ae3eeeec339b6662246cfa91b7b3f10ca1ecc1b1259c 0cedcddb8f89b4e697a77a2db14b4092..57ad1b09ee0fcec3",
      "join 11092 f3b19e28a3081f8cf1c2434e89bfb41d433ac3f9af44e35531734d333ccde9f5 0cedb1bf16e7543b835784c5f11e9d4c..0000040a0c151821",
      "add 7784 5a45f45347db182965d2f61eb9dcbebdefa4b7e5915d3d47c6f4f02eca956456 0ced5bad23621d6b3593d72adbd262bd..c168f59acc1e318a",
      "replace 11092 cfb813c4afa1d4c7dfa4e0adf2342fd6502879d628b2a6ed44568244107f06f3 0cedc6fc2d4670f56b37e1e4dc99bb36..00000a1015171f23",
      "remove 5815 361a848dab4179ab382ed19be478e3aefa610a97e934439affbdb06a644843c8 0ced0085a7e4f922ad6be87bf13f9ee7..8da03ecf573f825e",
      "leave 3351 cd1372e85d61be46db50920f4a725ba447352366aff9663c826da94024b5f56d 0cedddd2eead2987c0aed8e02091a015..59bd354f3e1e8a01",
      "add 11093 d2ee0998e7cf2571a2ce08c54b4003152766d14e7ff63bb9705ece0047d0e690 0ced91127651bb5e11ab6cec2a6ab510..0000060d161b2229",
    ]
  `)
})

it('matches the golden bytes of the content', () => {
  expect(
    Object.entries(contents).map(([what, bytes]) => `${what} ${digest(bytes)}`),
  ).toMatchInlineSnapshot(`
    [
      "edit 3388 23e5c7b5464ef0331fe21aeb5942dd0ee97c82d07d28bfac5b23b83a0c5fcea8 0ced59adb3020145c68be19c87547293..882a332db7596d79",
      "checkpoint 37 7516d90600be931f4dcbf4570c75537773f07ef43b4c37ec5eae2b54845e472e 28a62eb9bdbb427f9c76a5731502f1ec..f6893ce0515c49fa",
      "vote 3423 485d920d7b957546ee86dc7e951022ec10b252260cc43dafd7391bdf15a3264c 0ced0caa41974f089781adfcaaa81214..0000000000000000",
      "liveForWriters 54 109da6c8efd53984b22dabcd741d2b6822855bffa9b79771f5c1e51542c68060 00b8a9df17159b02cbe2205d2c6860f1..89f127d94e28446b",
      "liveForReaders 118 8c3722036282bb7f28ed98b4d54a40d30390c81a02c62e817b331d87697f72ad 40a5da58cfd40cc2f9a237fed34aaf4f..95d98448143c3b58",
    ]
  `)
})
