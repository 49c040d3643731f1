// A shared text with Hocuspocus. Nothing is stored on the device.

import { HocuspocusProvider } from '@hocuspocus/provider'
import { run } from '../pages/editor.ts'

run(async (port, name) => ({
  doc: new HocuspocusProvider({ url: `ws://127.0.0.1:${port}`, name }).document,
}))
