-- Lets the applier take over an existing login. Run it once, in the application's database, as a superuser:
--   psql --set original=NAME
\set ON_ERROR_STOP on
BEGIN;
SET LOCAL search_path = pg_catalog, pg_temp;  -- so that none of the application's code runs as the superuser
CREATE ROLE applier LOGIN CREATEROLE;
GRANT CONNECT ON DATABASE :"DBNAME" TO applier;
GRANT :"original" TO applier WITH ADMIN TRUE, INHERIT FALSE, SET TRUE;
-- Only a superuser can change a superuser, such as the POSTGRES_USER of the image `postgres`.
SELECT 'ALTER ROLE applier SUPERUSER' FROM pg_roles WHERE rolname = :'original' AND rolsuper \gexec
COMMIT;
