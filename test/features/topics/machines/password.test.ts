// Tests the tag and the key that come from a topic's password.

import { expect, it } from 'vitest'
import { utf8 } from '../../../../protocol/core/base/formats/bytes.ts'
import { toBase64url } from '../../../../protocol/core/base/formats/encoding.ts'
import { PUBLIC, topicCipher } from '../../../../protocol/features/topics/crypto/password.ts'
import { TOPIC_MESSAGE_ID_BYTES } from '../../../../protocol/features/topics/message.ts'
import { oneRoundKey, oneRoundPlatform } from '../../../core/crypto/one-round.ts'
import { suiteOf } from '../../../core/crypto/suites.ts'

const suite = await suiteOf('native')
const [header, body] = [suite.random(TOPIC_MESSAGE_ID_BYTES + 8), utf8('a body')]

it('derives a tag and an independent key, which authenticates the whole header', async () => {
  const cipher = await topicCipher(oneRoundPlatform, suite, {
    network: 'demo',
    name: 'news',
    password: 'secret',
  })

  const root = oneRoundKey('secret', 'waypost/1 topic password["demo","news"]')
  expect(cipher.tag).toBe(
    toBase64url(await suite.hash.expand(root, utf8('waypost/1 topic tag'), 16)),
  )
  const key = await suite.aead.key(
    await suite.hash.expand(root, utf8('waypost/1 topic bodies'), 32),
  )
  const sealed = await cipher.seal(header, body)
  expect(sealed).toEqual(await key.seal(header.slice(0, TOPIC_MESSAGE_ID_BYTES), header, body))
  expect(await cipher.open(header, sealed)).toEqual(body)
  expect(await cipher.open(header.with(-1, ~header.at(-1)!), sealed)).toBeUndefined()
})

it('a topic without a password has no tag and no encryption', async () => {
  expect([PUBLIC.tag, await PUBLIC.seal(header, body), await PUBLIC.open(header, body)]).toEqual([
    '',
    body,
    body,
  ])
})
