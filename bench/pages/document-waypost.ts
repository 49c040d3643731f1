// A shared text with Waypost. The page has a persistent identity, so it also stores the document on
// the device.

import { openDocument } from '../../client/documents/index.ts'
import { connect } from '../../client/index.ts'
import { run } from './editor.ts'

run(async (port, name) => {
  const waypost = await connect(`http://127.0.0.1:${port}/edge`, { identity: 'me' })
  return openDocument(waypost, name, { password: 'correct horse' })
})
