// Gives the stream benchmark access to the client. That benchmark runs the rest of its code with
// `page.evaluate()`.

import { createClient } from '../../client/index.ts'

Object.assign(globalThis, { sdk: { createClient } })
