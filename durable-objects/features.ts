// The list of features that run inside Durable Objects.

export { blacklist } from './features/admin/blacklist/index.ts'
export { drain } from './features/admin/drain/index.ts'
export { recovery } from './features/admin/recovery/index.ts'
export { agreement } from './features/agreement/index.ts'
export { attachments } from './features/attachments/index.ts'
export { parties } from './features/compat/parties/index.ts'
export { peerjs } from './features/compat/peerjs/index.ts'
export { tracker } from './features/compat/tracker/index.ts'
export { yWebrtc } from './features/compat/y-webrtc/index.ts'
export { monitoring } from './features/monitoring/index.ts'
export { users } from './features/users/index.ts'
