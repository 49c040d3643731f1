// Names of the kinds of path that a link can use.

export type PathName = 'webrtc' | 'relay'
