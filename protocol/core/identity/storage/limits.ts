// Limits of identities that a device keeps.

/** Length of an identity's name. In a file name each character may take three, and a file name has at most 255. Above: RangeError. */
export const IDENTITY_NAME_LENGTH_MAX = 64

/** Length of a passphrase. Above: RangeError. */
export const PASSPHRASE_LENGTH_MAX = 1_024

