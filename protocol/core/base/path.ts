// Names of the kinds of path that a link can use.

/** `webrtc` stands for every direct path. Between Node peers, that may be TCP. */
export type PathName = 'webrtc' | 'relay'
