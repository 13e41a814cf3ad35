# Creates the shop's user, who may use only keys under shop/. Run this as an administrator.
# The application logs in with PAXOSKV_USER=shop and PAXOSKV_PASSWORD.
set -e
paxoskv user add shop
paxoskv role allow shop shop/ --prefix
paxoskv user grant shop shop
