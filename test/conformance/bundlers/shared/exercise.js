// Uses the parts of the package that depend on the bundler: lazily loaded chunks, the peer
// dependency on Yjs, and a Web Worker. This folder is copied into each application.

import { createClient } from 'waypost'
import { openCompute } from 'waypost/compute'
import { openDht } from 'waypost/dht'
import { openDocument } from 'waypost/documents'

export async function exercise(edge) {
  const name = crypto.randomUUID()
  const [ada, bob] = [createClient({ edge, identity: 'ada' }), createClient({ edge })]
  const adasRoom = await ada.room(name, { password: name }).ready
  adasRoom.channel('chat').on('message', (text) => text.toUpperCase())
  const bobsRoom = await bob.room(name, { password: name }).ready
  const reply = await bobsRoom.channel('chat').request('hello', { to: ada.id })

  const written = await openDocument(adasRoom).ready
  const read = await openDocument(bobsRoom).ready
  const text = await new Promise((resolve) => {
    read.doc.getText().observe(({ target }) => resolve(target.toString()))
    written.doc.getText().insert(0, 'shared')
  })

  const cid = await (await openDht(ada).ready).put(new TextEncoder().encode('stored'))
  const content = new TextDecoder().decode(await (await openDht(bob).ready).get(cid))

  const worker = () => new Worker(new URL('./tasks.js', import.meta.url), { type: 'module' })
  await openCompute(adasRoom, { worker }).ready
  const squares = await (await openCompute(bobsRoom).ready).map([2, 3], 'square', {
    copies: 1,
    timeoutMs: 60_000,
  })
  return { reply, text, content, squares }
}
