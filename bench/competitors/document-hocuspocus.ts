// A shared text with Hocuspocus. Nothing is stored on the device.

import { HocuspocusProvider } from '@hocuspocus/provider'
import { run } from '../pages/editor.ts'

run(async (server, name) => ({
  doc: new HocuspocusProvider({ url: server.replace('http', 'ws'), name }).document,
}))
