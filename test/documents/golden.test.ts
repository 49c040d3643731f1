// Compares a document's roster, edits and live frames with golden bytes from a fixed random seed.
// If a value here changes, the protocol has changed, and protocol/documents/README.md and
// proofs/documents.pv must change with it.

import { expect, it } from 'vitest'
import { utf8 } from '../../protocol/core/base/bytes.ts'
import { memberRecord } from '../../protocol/documents/crypto/member-keys.ts'
import { encodeLogEntry } from '../../protocol/documents/entry.ts'
import { checkpointBody, LOG_START } from '../../protocol/documents/entry-bodies.ts'
import { SEALING_KEY_CONTEXT } from '../../protocol/users/published-keys.ts'
import { digest } from '../core/crypto/golden.ts'
import { Members } from './members.ts'

const members = new Members('golden document')
const ada = await members.create()
const bob = await members.admit(ada, 'write')
await members.publish(await ada.add(bob.slot, 'read'))
const successor = await members.open()
await members.publish(await successor.takePlace('replace', bob.self))
await members.publish(await ada.remove([]))

const { keys } = ada
const update = utf8('an update')
const checkpoint = await keys.seal('checkpoint', update)
const name = { hash: await members.suite.hash.sha256(checkpoint), length: checkpoint.length }
const contents = {
  edit: encodeLogEntry(await ada.sign('edit', await keys.seal('edit', update))),
  checkpoint,
  checkpointEntry: encodeLogEntry(await ada.sign('checkpoint', checkpointBody(name, LOG_START))),
  liveForWriters: await keys.sealLive(update, false),
  liveForReaders: await keys.sealLive(update, true),
}
await members.publish(await successor.sign('leave'))
const { self: newcomer } = await members.open()
const record = await memberRecord(members.suite, newcomer)
const signature = await newcomer.key.sign(SEALING_KEY_CONTEXT, record.sealingKey)
const accessHash = members.suite.random(32)
await members.publish(await ada.add({ ...record, accessHash }, 'read', { proof: signature }))

it('matches the golden bytes of the roster', () => {
  expect(
    ada.roster.entries.map((entry) => `${entry.kind} ${digest(encodeLogEntry(entry))}`),
  ).toMatchInlineSnapshot(`
    [
      "create 6651 f0272e18b6ff36e002b70dad3b205fd6d129330d8dce6e39f07dd68153c843d3 0cede0dd09902d386c57dd0550906dfd..320c1c1a5bb04511",
      "invite 6655 eb258d9120d2e89f66080b3c98dc54ab8b38f541223ff9d0f0928bb8a3979cd3 0cedcc42c7091157d077ae98e56a6d5a..935c35c16dc468f1",
      "join 9959 d38b1a2577e4b4c6de0614550fea9092eda6ee7c819e39540aa5f87b0af51463 0ced5b44189fff173575583f4f150644..000003060a13171b",
      "add 6651 c0492ef1de321106df05cd537b2b46c7a49e9f2bf37b875336c312e2f9e34871 0ced289c9800d3fc19fc623c4b48470d..59ee18bc32fa2697",
      "replace 9959 39dc05a70c0481fc617268998e245b9bbe25b029894ebbdd8f07f892af6976df 0ced0862c5ee3c2d55ba46d4edf968fa..0000050b141b2429",
      "remove 5849 957c52c9c6e8ffdac1b400075a30009ffc70ede1d78d1e1dbb809b5e991a9a25 0ceda0f206ff371410c410a14d754856..13a7260ae1b847c7",
      "leave 3353 e9be5913308aba10d3052e03091e17b8add83daec022c7167c3824ab593b1e95 0cedd71056fbed4c8645795ce6bd3fd1..74c76378f89c101a",
      "add 11160 4f96b3d33e16ce59cf12957c6de2ea08fc5985a328f209834695345378e0423a 0ced7f1b0e87e2f3367092e5e4aba6e8..000002030b10151a",
    ]
  `)
})

it('matches the golden bytes of the content', () => {
  expect(
    Object.entries(contents).map(([what, bytes]) => `${what} ${digest(bytes)}`),
  ).toMatchInlineSnapshot(`
    [
      "edit 3390 00f6928ae011f9dbc23d47024bad36d9d126c76a1414f06b5be18a2646bb1a85 0ced35471072c4197f23a3ea47c95da7..f7283b5e5b05b27d",
      "checkpoint 37 3cc3b8dd3ebe95a96a6aa7f19df095d1d20ef710d570583c47d1a4308d7fa423 6581b7fc03594406a3374b2a92fac66b..4ae2ca16a371b901",
      "checkpointEntry 3425 3a10bc54ed78a01d370b2244b857f0b98bd22f26357a776bedc9c8883a4f669f 0ced7a2b6d4629a32039760b7cc33c4f..0000000000000000",
      "liveForWriters 54 6a7d1ccf50c1ff8056d0c82415a9292f0ceb70770dc7758ac68918fc49439fbe 004c9c9db2d43404e5880546a8ecce17..95d98448143c3b58",
      "liveForReaders 118 5e92f1b3aba8c773dae1a2a7d54ababce55ea0a4ab1a6c76844a68ae635cd7a1 401185b38ba06f95e03512225585968c..f79d5260d5441f2a",
    ]
  `)
})
