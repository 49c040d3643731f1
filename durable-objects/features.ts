// The list of features that run inside Durable Objects.

export { blacklist } from './admin/blacklist/index.ts'
export { drain } from './admin/drain/index.ts'
export { recovery } from './admin/recovery/index.ts'
export { agreement } from './agreement/index.ts'
export { attachments } from './attachments/index.ts'
export { parties } from './compat/parties/index.ts'
export { monitoring } from './monitoring/index.ts'
export { privateRoutes } from './private/index.ts'
export { users } from './users/index.ts'
