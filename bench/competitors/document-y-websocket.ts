// A shared text with y-websocket, which y-indexeddb stores on the device.

import { IndexeddbPersistence } from 'y-indexeddb'
import { WebsocketProvider } from 'y-websocket'
import { Doc } from 'yjs'
import { run } from '../pages/editor.ts'

run(async (server, name) => {
  const doc = new Doc()
  new IndexeddbPersistence(name, doc)
  return new WebsocketProvider(server.replace('http', 'ws'), name, doc)
})
