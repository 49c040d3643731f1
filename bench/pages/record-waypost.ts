// Reads a record with a client, which joins the mesh if the query says so.

import { createClient } from '../../client/base.ts'
import { openDht } from '../../client/dht.ts'
import { run } from './record.ts'

declare global {
  /** Adds another client to the mesh. */
  var addMeshNode: () => Promise<void>
}

run(async (query) => {
  const waypost = createClient({ edge: '/edge' })
  const dht = await openDht(waypost, query.has('mesh') ? { mesh: true } : {}).ready
  return dht.get
})

globalThis.addMeshNode = async () => {
  const dht = await openDht(createClient({ edge: '/edge' }), { mesh: true }).ready

  // An announcement waits for the node's proof of work.
  await dht.announce({})
}
