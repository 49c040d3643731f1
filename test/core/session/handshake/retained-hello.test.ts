// Tests that an established handshake no longer holds the key pair that could decrypt it.

import { setImmediate } from 'node:timers/promises'
import { setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'
import { expect, it } from 'vitest'
import { makeHello } from '../../../../protocol/core/session/handshake/hello.ts'
import { suiteOf } from '../../crypto/suites.ts'
import { cast, dial, listen, meet } from './peer-pair.ts'

it("releases a shared hello's key pair once the peer has answered", async () => {
  const suite = await suiteOf('pure')
  const { alice, bob } = await cast(suite)
  const { initiator, pair } = await makeHello(suite).then(async (hello) => ({
    initiator: await dial(suite, alice, bob, { hello }),
    pair: new WeakRef(hello.secret.pair),
  }))
  const { m2 } = await meet(initiator, await listen(suite, bob))
  await setImmediate()
  setFlagsFromString('--expose-gc')
  runInNewContext('gc()')
  expect([pair.deref(), (await initiator.receive(m2)).kind]).toEqual([undefined, 'again'])
})
