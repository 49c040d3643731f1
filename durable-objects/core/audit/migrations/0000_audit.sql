CREATE TABLE `entries` (
	`at_ms` integer PRIMARY KEY NOT NULL,
	`action` text NOT NULL,
	`details` text NOT NULL,
	`address` text,
	`status` integer
);
