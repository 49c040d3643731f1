// The features of the Durable Objects that peers connect to, one line each.

export { blacklist } from './admin/blacklist/index.ts'
export { drain } from './admin/drain/index.ts'
export { recovery } from './admin/recovery/index.ts'
export { agreement } from './agreement/index.ts'
export { parties } from './compat/parties/index.ts'
export { monitoring } from './monitoring/index.ts'
export { privateRoutes } from './private/index.ts'
