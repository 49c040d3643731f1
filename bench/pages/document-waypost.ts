// A shared text with Waypost. The page has a persistent identity, so it also stores the document on
// the device.

import { openDocument } from '../../client/documents/index.ts'
import { connect } from '../../client/index.ts'
import { run } from './editor.ts'

run(async (server, name) => {
  const connecting = connect(`${server}/edge`, { identity: 'me' })
  return openDocument(connecting, name, { password: 'correct horse' })
})
