-- Run once, as a role with CREATEROLE and CREATEDB. Needs PostgreSQL 16 or later.
CREATE ROLE shop NOLOGIN;
GRANT shop TO CURRENT_USER WITH SET TRUE;  -- needed to give it a database
CREATE DATABASE shop OWNER shop;
-- The applier can manage only the roles that it creates, and give them no other role than shop.
CREATE ROLE applier LOGIN CREATEROLE;
GRANT shop TO applier WITH ADMIN TRUE, INHERIT FALSE, SET TRUE;
