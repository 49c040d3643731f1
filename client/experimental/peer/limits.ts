// Defaults and limits of an always-on peer.

export const UPLOAD_KBPS = 10_000
export const DISK_MB = 1_000
export const MB = 1_000_000
