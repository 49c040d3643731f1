// Two peers with different implementations exchange cards and keys, and then sealed frames. Like
// differential.ts, which uses it, this runs on every host.

import { utf8 } from '../../../protocol/core/base/formats/bytes.ts'
import type { Suite } from '../../../protocol/core/crypto/suite.ts'
import { createEndpoint, exchange, KeyedLink } from '../link/keyed-link.ts'
import type { Findings } from './findings.ts'

export async function compareMeetings(one: Suite, other: Suite, findings: Findings): Promise<void> {
  const ada = await createEndpoint(one, 1, 'persistent')
  const bob = await createEndpoint(other, 2, 'ephemeral')
  const [adas, bobs] = [new KeyedLink(ada, bob), new KeyedLink(bob, ada)]

  const sendBothWays = async (text: string) => {
    findings.same(`Bob opens "${text}"`, await bobs.tryOpen(await adas.seal(text)), utf8(text))
    findings.same(`Ada opens "${text}"`, await adas.tryOpen(await bobs.seal(text)), utf8(text))
  }

  await exchange(adas, bobs)
  await sendBothWays('hello')

  bob.replaceCard()
  findings.holds('a new card outdates the key', bobs.keys.isOutdated)
  await exchange(bobs, adas)
  findings.holds('a new card brings a new key', !bobs.keys.isOutdated)
  await sendBothWays('under a fresh key')
}
