// The features of the Durable Objects that peers connect to, one line each.

export { agreement } from './agreement/index.ts'
export { blacklist } from './blacklist/index.ts'
export { drain } from './drain/index.ts'
export { network } from './network/index.ts'
export { parties } from './parties/index.ts'
export { privateRoutes } from './private/index.ts'
export { push } from './push/index.ts'
export { recovery } from './recovery/index.ts'
