// Private messages over a Nostr relay (NIP-17), with nostr-tools.

import { GiftWrap } from 'nostr-tools/kinds'
import { unwrapEvent, wrapEvent } from 'nostr-tools/nip17'
import { generateSecretKey, getPublicKey } from 'nostr-tools/pure'
import { Relay } from 'nostr-tools/relay'
import { run } from '../pages/messenger.ts'

run(async (query, onMessage) => {
  const user = query.get('user')!
  localStorage[user] ??= JSON.stringify([...generateSecretKey()])
  const key = Uint8Array.from(JSON.parse(localStorage[user]))
  const address = getPublicKey(key)

  const relay = await Relay.connect(`wss://${location.host}/relay`)

  // Encrypting a burst can block the page for longer than the default timeout.
  relay.publishTimeout = 60_000

  await new Promise<void>((oneose) => {
    relay.subscribe([{ kinds: [GiftWrap], '#p': [address] }], {
      oneose,
      onevent: (event) => onMessage(unwrapEvent(event, key).content),
    })
  })

  return { address, send: (text, publicKey) => relay.publish(wrapEvent(key, { publicKey }, text)) }
})
