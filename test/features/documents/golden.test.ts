// Compares a document's ACL, edits and live frames with golden bytes from a fixed random seed.
// If a value here changes, the protocol has changed, and protocol/features/documents/README.md and
// proofs/documents.pv must change with it.

import { expect, it } from 'vitest'
import { utf8 } from '../../../protocol/core/base/formats/bytes.ts'
import { memberRecord } from '../../../protocol/features/documents/crypto/member-keys.ts'
import {
  checkpointBody,
  encodeLogEntry,
  LOG_START,
} from '../../../protocol/features/documents/entry.ts'
import { SEALING_KEY_CONTEXT } from '../../../protocol/features/users/published-keys.ts'
import { digest } from '../../core/crypto/golden.ts'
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

it('matches the golden bytes of the ACL', () => {
  expect(
    ada.acl.entries.map((entry) => `${entry.kind} ${digest(encodeLogEntry(entry))}`),
  ).toMatchInlineSnapshot(`
    [
      "create 6651 f0272e18b6ff36e002b70dad3b205fd6d129330d8dce6e39f07dd68153c843d3 0cede0dd09902d386c57dd0550906dfd..320c1c1a5bb04511",
      "invite 6655 eb258d9120d2e89f66080b3c98dc54ab8b38f541223ff9d0f0928bb8a3979cd3 0cedcc42c7091157d077ae98e56a6d5a..935c35c16dc468f1",
      "join 9959 d38b1a2577e4b4c6de0614550fea9092eda6ee7c819e39540aa5f87b0af51463 0ced5b44189fff173575583f4f150644..000003060a13171b",
      "add 6651 c0492ef1de321106df05cd537b2b46c7a49e9f2bf37b875336c312e2f9e34871 0ced289c9800d3fc19fc623c4b48470d..59ee18bc32fa2697",
      "replace 9959 39dc05a70c0481fc617268998e245b9bbe25b029894ebbdd8f07f892af6976df 0ced0862c5ee3c2d55ba46d4edf968fa..0000050b141b2429",
      "remove 5849 499da167e017226344cf784c6a64dbcfd9cfa97812e3daf0ce13b6172ee1c5b1 0cedf6b3738a18102323b4eb9017ff29..13a7260ae1b847c7",
      "leave 3353 2c15a59255504ac04f55a258de78feb67492e1199dd9748fc6eed0769d2e9437 0ced9523c1c94ee86924acced43d7bde..e45e1ba88619bc47",
      "add 11160 36cda2e81736979d84a177ce935946c875b7b6ced94a05a1e8025ac6af1330f4 0ced38df3a50f87f12edc85dd91bdcfb..000002030b10151a",
    ]
  `)
})

it('matches the golden bytes of the content', () => {
  expect(
    Object.entries(contents).map(([what, bytes]) => `${what} ${digest(bytes)}`),
  ).toMatchInlineSnapshot(`
    [
      "edit 3390 c62b60061dcb70b37db680f985feddf0e0fcd61a06fbdc0185ff99a054fdb7cb 0cedfca8b916dac2bd7fd055531bd8ef..17b68f693f8d6065",
      "checkpoint 37 0f415f63bba7d28305d5e5090304580b0451db5e3311ece1456669f87f3dad0f 6581b7fc03594406a3374b2ac99e4245..2a6f4676de1cfeb6",
      "checkpointEntry 3425 f5b52729e1cf59a358d3ee4f0f7863308efe8d99f96a73245c6357a8945f360e 0ceda435a0351a190380aad69114902e..0000000000000000",
      "liveForWriters 54 f22e2ec31cd61af37a967332f895eaeeae269418abeaab876bba3b14d7218109 004c9c9db2d43404e5880546a898517c..cf9a19a95fb1895c",
      "liveForReaders 118 481f912d48beffc991d961810e98a54d26e3904a4a633912a781158de4d999bb 40b67c441e49dbfa8da8ad75dd753881..62894adb6f080bad",
    ]
  `)
})
