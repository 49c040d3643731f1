// The script of one device. It runs in a hidden frame, which gives it a `WebSocket`, a `fetch` and
// an `RTCPeerConnection` of its own, so its network can fail without affecting anything else.

import { DeviceNetwork } from './network.ts'
import { joinAsGuest, User } from './user.ts'

const device = { network: new DeviceNetwork(), openUser: User.open, joinAsGuest }
export type Device = typeof device

Object.assign(window, { device })
