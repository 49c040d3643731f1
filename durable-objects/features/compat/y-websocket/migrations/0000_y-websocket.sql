CREATE TABLE `updates` (
	`id` integer PRIMARY KEY NOT NULL,
	`start` integer NOT NULL,
	`total` integer NOT NULL,
	`part` blob NOT NULL
);
