// The ways in which mail travels between two devices.

/** Over a live connection, which is direct or relayed by the edge, or through a mailbox. */
export type Path = 'direct' | 'relay' | 'mailbox'
