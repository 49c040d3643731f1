// Gives the stream benchmark access to the client. That benchmark runs the rest of its code with
// `page.evaluate()`.

import { connect } from '../../client/index.ts'

Object.assign(globalThis, { sdk: { connect } })
